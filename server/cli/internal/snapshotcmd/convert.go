package snapshotcmd

import (
	"cmp"
	"context"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/snapshotfile"
	"github.com/musterhq/muster/server/cli/internal/usage"
	"github.com/musterhq/muster/server/internal/snapshot"
)

func convertCommand(p *process.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "convert FILE NEW-FILE",
		Short: "Convert a native snapshot to etcd's format, or back, without a cluster",
		Long: `Write the contents of a snapshot to NEW-FILE in etcd's format, or with --format native in
muster's own. NEW-FILE is named as for ` + "`muster snapshot save`" + `. The command unpacks the
snapshot beside NEW-FILE, or in TMPDIR if NEW-FILE is -.

` + snapshotfile.Help,
		Args: usage.Args(2, 2),
	}
	var opt snapshot.Options
	var flags formatFlags
	out := output.NewPrinter(p.Out, cmd.Flags())
	overwrite := cmd.Flags().Bool("overwrite", false, "replace NEW-FILE if it exists, once the new snapshot is complete")
	snapshotfile.AddReadFlags(cmd.Flags(), &opt)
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
		snapshotfile.ShowReading(p, &opt, "reading the snapshot")
		err = snapshotfile.Read(cmd.Context(), p, args[0], func(ctx context.Context, in io.Reader) error {
			return snapshot.WithStore(ctx, in, opt, func(store snapshot.Loaded) (err error) {
				r.Revision, _ = store.Revision()
				r.Bytes, err = snapshotfile.Save(ctx, p, store, r.File, format)
				return err
			})
		})
		if err != nil {
			return err
		}
		return out.Print(r, func(w io.Writer) {
			output.Printf(w, "saved %s: %s at revision %d\n",
				snapshotfile.Describe(r.File, "to standard output"), event.Bytes(r.Bytes), r.Revision)
		})
	}
	return cmd
}
