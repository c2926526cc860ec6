package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/cmd/muster/internal/serveflags"
	"github.com/musterhq/muster/server"
)

func (a *app) restoreCommand() *cobra.Command {
	var dir, initialCluster string
	var opt server.RestoreOptions
	cmd := &cobra.Command{
		Use:   "restore FILE --data-dir DIR",
		Short: "Create a new cluster from a snapshot of muster or etcd",
		Long: `Create a data directory for the first member of a new cluster, with the contents of
a snapshot. Run the command for one member only, and start it with
` + "`muster serve --data-dir DIR`" + `. Start all other members with empty data directories,
and with --join-only and --seeds with the first member's peer address: they join and
receive the data.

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
	flags.StringVar(&dir, "data-dir", "", "data directory to create (default: NAME.muster)")
	flags.StringVar(&opt.Name, "name", "", "name of the member (default: the host name)")
	flags.StringVar(&opt.Cluster, "cluster", "muster", "name of the new cluster")
	flags.Int64Var(&opt.BumpRevision, "bump-revision", 0, "number to add to the revision of the store")
	flags.BoolVar(&opt.MarkCompacted, "mark-compacted", false, "mark all history as compacted, which ends the watches of old clients")
	flags.BoolVar(&opt.SkipHashCheck, "skip-hash-check", false, "don't verify the checksum; needed for a file from etcd's data directory, which has none")
	out := a.newOutput(flags)
	flags.Int64Var(&opt.BumpRevision, "revision-bump", 0, "")
	flags.StringVar(&initialCluster, "initial-cluster", "", "")
	flags.String("initial-cluster-token", "", "")
	flags.String("initial-advertise-peer-urls", "", "")
	for _, name := range []string{"revision-bump", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"} {
		_ = flags.MarkHidden(name) // accepted so that command lines for etcdutl work
	}
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		switch {
		case strings.Contains(initialCluster, ","):
			return exit.WithHint(exit.Usagef("--initial-cluster lists several members, but a snapshot is restored on one member only"),
				"Leave out --initial-cluster. Start the other members with empty data directories and --join-only: they receive the data.")
		case opt.BumpRevision < 0:
			return exit.Usagef("--bump-revision %d: revisions can't decrease", opt.BumpRevision)
		}
		if opt.Name, dir, err = serveflags.Defaults(opt.Name, dir); err != nil {
			return exit.Usagef("%w", err)
		}
		progress := a.newProgress()
		opt.Progress = func(percent int) { progress("restoring: %d %%", percent) }
		r, err := server.Restore(args[0], dir, opt)
		if err != nil {
			return err
		}
		return out.print(r, func(w io.Writer) {
			fmt.Fprintf(w, `Restored into %s: member %s (%s) of the new cluster %q (%s).

Start this member:
  muster serve --name %[2]s --cluster %[4]s --data-dir %[1]s
Then start the other members with empty data directories:
  muster serve --join-only --cluster %[4]s --seeds PEER-ADDRESS-OF-%[6]s
`, r.Dir, r.Name, r.ID, r.Cluster, r.ClusterID, strings.ToUpper(r.Name))
		})
	}
	return cmd
}
