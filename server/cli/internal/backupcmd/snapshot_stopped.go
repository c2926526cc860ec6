package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// saveStopped runs `muster snapshot save --data-dir`.
func saveStopped(
	ctx context.Context, p *cmdline.Process, out *cmdline.Printer, dir, file string, opt snapshot.SalvageOptions,
) error {
	if dir == "" {
		return cmdline.Usagef("--data-dir is empty: it names the data directory of the stopped member")
	}
	var r snapshot.SalvageReport
	opt.Progress = salvageProgress(p)
	err := cmdline.Interruptible(ctx, func(ctx context.Context) (err error) {
		if file == "-" {
			r, err = snapshot.StreamSalvaged(ctx, dir, "", opt, func(f io.Reader) error {
				_, err := io.Copy(p.Out, f)
				return err
			})
			return err
		}
		return writeWhole(file, func(part string) (err error) {
			opt.Name = file
			r, err = snapshot.Salvage(ctx, dir, part, opt)
			return err
		})
	})
	if err != nil {
		return err
	}
	result := struct {
		File string `json:"file"`
		snapshot.SalvageReport
	}{file, r}
	err = out.Print(result, func(w io.Writer) {
		cmdline.Printf(w, "saved %s: %s at revision %d\n",
			describeSnapshot(file, "to standard output"), units.Bytes(r.Bytes), r.Revision)
		printSalvage(w, &r)
		if r.Unapplied > 0 {
			cmdline.Printf(w,
				"\nIntact log entries after a lost one: %d. To apply them all the same, add --skip-lost-entries.\n",
				r.Unapplied)
		}
		if file != "-" {
			cmdline.Printf(w, "\nTo found a new cluster from the file, run: muster restore %s --data-dir NEW-DIR\n",
				wording.ShellQuote(file))
		}
	})
	return cmp.Or(err, cmdline.IfMissing(r.Doubt))
}

// salvageProgress returns a function that prints how much of a stopped member's data is saved.
func salvageProgress(p *cmdline.Process) func(percent int) {
	progress := p.NewProgress()
	return func(percent int) { progress("saving: %d %%", percent) }
}

// printSalvage prints the damage found in a stopped member's data. The caller reports lost data with cmdline.IfMissing.
func printSalvage(w io.Writer, r *snapshot.SalvageReport) {
	cmdline.Printf(w, "source: %s at log index %d, and the log up to index %d\n", r.From, r.FromIndex, r.Index)
	if len(r.Damage) > 0 {
		fmt.Fprintln(w, "\nDamaged:")
	}
	for _, line := range r.Damage {
		cmdline.Printf(w, "  - %s\n", line)
	}
	if len(r.Doubt) == 0 {
		fmt.Fprintln(w, "\nNothing is missing: every write that this member had is saved.")
	} else if r.Complete {
		fmt.Fprintln(w, "\nEvery write that this member had is saved.")
	}
}
