package backupcmd

import (
	"cmp"
	"context"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

func convertCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "convert FILE NEW-FILE",
		Short: "Convert a native snapshot to etcd's format, or back, without a cluster",
		Long: `Write the contents of a snapshot to NEW-FILE in etcd's format, or with --format native in
muster's own. NEW-FILE is named as for ` + "`muster snapshot save`" + `. The command unpacks the
snapshot beside NEW-FILE, or in TMPDIR if NEW-FILE is -.

` + snapshotFileHelp,
		Args: cmdline.Args(2, 2),
	}
	var opt snapshot.Options
	var flags formatFlags
	out := cmdline.NewPrinter(p.Out, cmd.Flags())
	overwrite := cmd.Flags().Bool("overwrite", false, "replace NEW-FILE if it exists, once the new snapshot is complete")
	addReadFlags(cmd.Flags(), &opt)
	flags.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		r := savedFile{File: args[1]}
		format, err := flags.parse()
		if err = cmp.Or(err, checkOutput(p, out, r.File, *overwrite)); err != nil {
			return err
		}
		if r.File != "-" {
			opt.TempDir = filepath.Dir(r.File)
		}
		defer p.ShowElapsed("converting")()
		showReading(p, &opt, "reading the snapshot")
		err = readSnapshotFile(cmd.Context(), p, args[0], func(ctx context.Context, in io.Reader) error {
			return snapshot.WithStore(ctx, in, opt, func(store *kv.Store, note snapshot.Note) (err error) {
				r.Revision, _ = store.Revision()
				r.Missing = append([]string{}, note.Doubt...)
				r.Bytes, err = saveSnapshotFile(ctx, p, store, r.File, format, note)
				return err
			})
		})
		if err != nil {
			return err
		}
		err = out.Print(r, func(w io.Writer) {
			cmdline.Printf(w, "saved %s: %s at revision %d\n",
				describeSnapshot(r.File, "to standard output"), units.Bytes(r.Bytes), r.Revision)
		})
		return cmp.Or(err, cmdline.IfMissing(r.Missing))
	}
	return cmd
}
