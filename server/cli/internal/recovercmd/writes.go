package recovercmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

func writesCommand(p *cmdline.Process) *cobra.Command {
	var after int64
	cmd := cmdline.OfflineCommand(p, &cobra.Command{
		Use:   "writes --data-dir DIR [--after REVISION]",
		Short: "List the puts and deletes of a stopped member that the re-formed cluster lacks",
		Long: `List the puts and deletes of a stopped member that a recovery has left behind, each with
its revision. The cluster may have the first few, if they were in flight at the failure,
and the last few may not have been acknowledged. The command lists only keys, not changes
of users, roles or leases. It changes nothing.`,
	}, func(ctx context.Context, dir string, out *cmdline.Printer) error {
		if err := snapshot.CheckStore(ctx, dir); err != nil {
			return err
		}
		r, err := muster.Inspect(dir)
		after = cmp.Or(after, r.SharedRevision)
		if kept, _ := fs.Glob(os.DirFS(dir), "before-generation-*"); len(kept) > 0 && (err != nil || after == 0 || r.Snapshot <= 1) {
			text := "`muster recover rejoin` has moved the old data of this member; run:"
			for _, name := range kept {
				text += "\n  muster recover writes --data-dir " + wording.ShellQuote(filepath.Join(dir, name))
			}
			return cmdline.Usagef("%s", text)
		}
		if err != nil && after == 0 {
			return err
		}
		if unknown := dir + " doesn't record up to which revision a re-formed cluster has its writes"; after <= 0 && r.Outdated == "" {
			return cmdline.WithHint(cmdline.Usagef("%s", unknown), "Start the member while it can reach that cluster: it then "+
				"records the revision, and stops.\nOr add --after with the revision that `muster recover quorum` printed; 1 lists all writes.")
		} else if after <= 0 {
			after = 1 // the revision of an empty store
			cmdline.Printf(p.Err, "%s, so this list begins with writes that the cluster has.\n", unknown)
		}
		cmdline.Printf(p.Err, "Writes after revision %d:\n", after)
		out.Stream()
		missing, err := snapshot.Writes(ctx, dir, after, func(e *mvccpb.Event) error {
			return out.Print(map[string]any{"type": e.Type.String(), "kv": e.Kv}, func(w io.Writer) {
				fmt.Fprintf(w, "%d %s %q", e.Kv.ModRevision, e.Type, e.Kv.Key)
				if e.Type == mvccpb.Event_PUT {
					fmt.Fprintf(w, " %q", e.Kv.Value)
				}
				fmt.Fprintln(w)
			})
		})
		return cmp.Or(err, cmdline.IfMissing(missing))
	})
	cmd.Flags().Int64Var(&after, "after", 0, "list the writes after this revision (default: where the cluster was re-formed)")
	return cmd
}
