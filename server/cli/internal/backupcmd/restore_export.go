package backupcmd

import (
	"context"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// ExportEtcd returns the command `muster export-etcd`.
func ExportEtcd(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "export-etcd --data-dir DIR",
		Short: "Go back to etcd: turn the directory of a stopped member into etcd's",
		Long: `Turn the data directory of a stopped member into one of etcd 3.4 to 3.7, with the current keys,
history, leases, users and roles. Then start etcd with its usual flags.

In a cluster, stop the clients and then all members, and run the command on each voter. Members
of etcd serve together only if the command has printed the same cluster ID for them.

muster's files are moved to a subdirectory. The disk needs up to five times the size of all keys
and values. If the command is interrupted, repeat it.`,
	}
	var opt takeover.ExportOptions
	flags := cmd.Flags()
	members := flags.String("initial-cluster", "", "all voters as NAME=URL,... if etcd's peer URLs differ from those of the last start")
	flags.StringVar(&opt.WALDir, "wal-dir", "", "etcd's --wal-dir (default: the value that muster was last given)")
	return cmdline.OfflineCommand(p, cmd, func(ctx context.Context, dir string, out *cmdline.Printer) (err error) {
		if opt.Members, err = etcdflags.PeerURLs(*members); err != nil {
			return cmdline.Usagef("%w", err)
		}
		if opt.Log, err = cmdline.NewLogger(p.Err, "info", "text"); err != nil {
			return err
		}
		opt.Progress = salvageProgress(p)
		defer p.ShowElapsed("exporting")()
		var r takeover.Exported
		err = cmdline.Interruptible(ctx, func(ctx context.Context) (err error) {
			r, err = takeover.Export(ctx, dir, opt)
			return err
		})
		if err != nil {
			return err
		}
		out.Unchanged = r.Unchanged
		return out.Print(r, func(w io.Writer) { printExport(w, dir, &r) })
	})
}

func printExport(w io.Writer, dir string, r *takeover.Exported) {
	if r.Unchanged {
		cmdline.Printf(w, "%s is a data directory of etcd already.\n", dir)
		return
	}
	if r.Original {
		cmdline.Printf(w, "%s has etcd's own files again, because muster has never served there.\nmuster's files are in %s.\n", dir, r.MovedTo)
		return
	}
	cmdline.Field(w, "revision", "%d", r.Revision)
	cmdline.Field(w, "cluster ID", "%s", r.ClusterID)
	cmdline.Field(w, "members", "%s", strings.Join(r.Members, ", "))
	if r.WALDir != "" {
		cmdline.Field(w, "--wal-dir", "%s", r.WALDir)
	}
	cmdline.Field(w, "last entry", "term %d, index %d", r.LastTerm, r.LastIndex)
	cmdline.Printf(w, "\n%s is now the data directory of the etcd member %s. muster's files are in\n%s.\n", dir, r.Name, r.MovedTo)
	if len(r.Members) > 1 {
		cmdline.Printf(w, "\nRun this command on the other members, and then start etcd on all. If the cluster IDs differ,\n"+
			"start only the member with the highest term and then index, with --force-new-cluster, and add\n"+
			"the others with `etcdctl member add` and empty directories.\n")
	}
}
