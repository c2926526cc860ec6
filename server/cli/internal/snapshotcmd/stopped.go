package snapshotcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/shell"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/snapshotfile"
	"github.com/musterhq/muster/server/internal/salvage"
)

// saveStopped runs `muster snapshot save --data-dir`.
func saveStopped(
	ctx context.Context, p *process.Process, out *output.Printer, dir, file string, opt salvage.Options,
) error {
	if dir == "" {
		return exit.Usagef("--data-dir is empty: it names the data directory of the stopped member")
	}
	var r salvage.Report
	opt.Progress = snapshotfile.SalvageProgress(p)
	err := process.Interruptible(ctx, func(ctx context.Context) (err error) {
		if file == "-" {
			r, err = streamStopped(ctx, p, dir, opt)
			return err
		}
		return snapshotfile.WriteWhole(file, func(part string) (err error) {
			opt.Name = file
			r, err = salvage.Save(ctx, dir, part, opt)
			return err
		})
	})
	if err != nil {
		return err
	}
	result := struct {
		File string `json:"file"`
		salvage.Report
		Missing []string `json:"missing"`
	}{file, r, r.Missing()}
	err = out.Print(result, func(w io.Writer) {
		output.Printf(w, "saved %s: %s at revision %d\n",
			snapshotfile.Describe(file, "to standard output"), event.Bytes(r.Bytes), r.Revision)
		snapshotfile.PrintSalvage(w, &r)
		if r.Unapplied > 0 {
			output.Printf(w,
				"\nIntact log entries after a lost one: %d. To apply them all the same, add --skip-lost-entries.\n",
				r.Unapplied)
		}
		if file != "-" {
			output.Printf(w, "\nTo found a new cluster from the file, run: muster restore %s --data-dir NEW-DIR\n",
				shell.Quote(file))
		}
		if !r.Complete {
			fmt.Fprintln(w,
				"Add --bump-revision 1000000000 --mark-compacted, so that clients that watch read everything again.")
		}
	})
	return cmp.Or(err, exit.IfMissing(result.Missing))
}

// streamStopped writes a snapshot of the stopped member in dir to standard output.
func streamStopped(ctx context.Context, p *process.Process, dir string, opt salvage.Options) (salvage.Report, error) {
	return salvage.Stream(ctx, dir, "", opt, func(f io.Reader) error {
		_, err := io.Copy(p.Out, f)
		return err
	})
}
