package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/etcdflags"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/cmd/muster/internal/serveflags"
	"github.com/musterhq/muster/server"
)

func (a *app) restoreCommand() *cobra.Command {
	var dir, initialCluster, token string
	var opt server.RestoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE --data-dir DIR",
		Short: "Create a new cluster from a snapshot of muster or etcd",
		Long: `Create a data directory for a member of a new cluster, with the contents of a snapshot.
Stop all members of the old cluster. Run the command with the same file and options on
each machine, and start the nodes as usual: they found one cluster as soon as all seeds
respond. Nodes that were restored from different files don't serve.

It is enough to restore one node. Nodes with empty data directories join and receive the
data. A node that is started without seeds, and was restored without --initial-cluster,
serves at once.

FILE is a snapshot of muster or of etcd 3.4 to 3.7. With --skip-hash-check, it may also be
the file member/snap/db in the data directory of a stopped etcd.

The new cluster has a new ID, so members of the old cluster can't connect to it.
Keys, their history, leases, users, roles and alarms are restored.

Clients that keep a copy of the data by watching, as Kubernetes does, may have seen
newer revisions than the snapshot has. Use --bump-revision with a number that is
larger than the number of writes since the snapshot, such as 1000000000, and
--mark-compacted, so that these clients read everything again.

DIR must be missing or empty. If the command is interrupted, delete DIR and repeat it.`,
		Args: wantArgs(1, 1),
	}
	flags := cmd.Flags()
	flags.StringVar(&dir, "data-dir", "",
		"data directory to create (default: NAME.muster, or NAME.etcd if --initial-cluster lists several members)")
	flags.StringVar(&opt.Name, "name", "", "name of the member (default: the host name)")
	flags.StringVar(&opt.Cluster, "cluster", "muster", "name of the new cluster")
	flags.Int64Var(&opt.BumpRevision, "bump-revision", 0, "number to add to the revision of the store")
	flags.BoolVar(&opt.MarkCompacted, "mark-compacted", false, "mark all history as compacted, which ends the watches of old clients")
	flags.BoolVar(&opt.SkipHashCheck, "skip-hash-check", false,
		"don't verify the checksum; needed for a file from etcd's data directory, which has none")
	out := a.newOutput(flags)
	flags.Int64Var(&opt.BumpRevision, "revision-bump", 0, "")
	flags.StringVar(&initialCluster, "initial-cluster", "",
		"all members as NAME=URL,... as for etcdutl; they are the seeds if the node is started without any")
	flags.StringVar(&token, "initial-cluster-token", "", "")
	flags.String("initial-advertise-peer-urls", "", "")
	for _, name := range []string{"revision-bump", "initial-cluster-token", "initial-advertise-peer-urls"} {
		_ = flags.MarkHidden(name) // accepted so that command lines for etcdutl work
	}
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		if opt.BumpRevision < 0 {
			return exit.Usagef("--bump-revision %d: revisions can't decrease", opt.BumpRevision)
		}
		givenDir := dir
		if opt.Name, dir, err = serveflags.Defaults(opt.Name, dir); err != nil {
			return exit.Usagef("%w", err)
		}
		if strings.Contains(initialCluster, ",") {
			if opt.Seeds, err = etcdflags.RestoreSeeds(initialCluster, opt.Name); err != nil {
				return exit.Usagef("%w", err)
			}
			// These are the defaults of etcdutl and of `muster serve --etcd-flags`.
			dir = cmp.Or(givenDir, opt.Name+".etcd")
			if !flags.Changed("cluster") {
				opt.Cluster = cmp.Or(token, opt.Cluster)
			}
		}
		progress := a.newProgress()
		opt.Progress = func(percent int) { progress("restoring: %d %%", percent) }
		r, err := server.Restore(args[0], dir, opt)
		if err != nil {
			return err
		}
		return out.print(r, func(w io.Writer) {
			fmt.Fprintf(w, `Restored into %s: member %s (%s) of the new cluster %q, from snapshot %s.

Restore the same file on the other machines, or leave their data directories empty.
All nodes need the same seeds. Start this member:
  muster serve --name %[2]s --cluster %[4]s --data-dir %[1]s --seeds %[6]s
`, r.Dir, r.Name, r.ID, r.Cluster, r.Backup, cmp.Or(opt.Seeds, "PEER-ADDRESSES"))
			if opt.Seeds == "" {
				fmt.Fprintf(w, `Or start this node without --seeds, as the only member of cluster %s, and the others with:
  muster serve --join-only --cluster %s --seeds PEER-ADDRESS-OF-%s
`, r.ClusterID, r.Cluster, strings.ToUpper(r.Name))
			}
		})
	}
	return cmd
}
