package backupcmd

import (
	"cmp"
	"context"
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
