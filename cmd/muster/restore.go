package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/etcddata"
	"github.com/musterhq/muster/cmd/muster/internal/etcdflags"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/cmd/muster/internal/logging"
	"github.com/musterhq/muster/cmd/muster/internal/serveflags"
	"github.com/musterhq/muster/internal/etcd/snapshot"
)

// These are the default names of a member and of a cluster in etcd and etcdutl.
const (
	etcdMemberName  = "default"
	etcdClusterName = "etcd-cluster"
)

func (a *app) restoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE|--from TARGET --data-dir DIR",
		Short: "Create a new cluster from backups, or from a snapshot of muster or etcd",
		Long: `Create a data directory for a member of a new cluster, with the contents of a snapshot,
or with the state of any moment in the backups on a target (see ` + "`muster help backup`" + `).

  muster restore backup.db --data-dir DIR
  muster restore --from s3://bucket/prefix --at '2026-12-01 10:04' --data-dir DIR

Stop all members of the old cluster. Run the command with the same file and options on
each machine, and start the nodes as usual: they found one cluster as soon as all seeds
respond. Nodes that were restored from different files don't serve.

It is enough to restore one node. Nodes with empty data directories join and receive the
data. A node that is started without seeds, and was restored without --initial-cluster,
serves at once.

` + snapshotFileHelp + `

FILE may also be the data directory of a stopped etcd, and the same as DIR. That includes the
writes that are only in etcd's log; --wal-dir names the log if it is elsewhere.

Likewise FILE may be the data directory of a stopped muster member, even a damaged one. The
command then restores what is intact, and lists what is missing. If FILE is the same as DIR,
it moves the member's files to a subdirectory.

The new cluster has a new ID, so members of the old cluster can't connect to it.
Keys, their history, leases, users, roles and alarms are restored.

Clients that keep a copy of the data by watching, as Kubernetes does, may have seen
newer revisions than the snapshot has. Use --bump-revision with a number that is
larger than the number of writes since the snapshot, such as 1000000000, and
--mark-compacted, so that these clients read everything again. With --from, both are the
default; --bump-revision 0 keeps the revisions and their history. A second restore from the
same backups needs a higher --bump-revision, which the first one prints.

DIR must have no files of muster. If a member with etcd's flags has used DIR, it is enough
to remove DIR/member: the command then moves muster's files to a subdirectory.

The disk needs as much free space as the plain snapshot has, and as much again for a
temporary copy unless FILE is the plain snapshot; TMPDIR names another place for that
copy. If the command is interrupted, repeat it.`,
	}
	a.addRestore(cmd, false)
	return cmd
}

func (a *app) snapshotRestoreCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create a new cluster from a snapshot, with the flags and defaults of etcdutl",
		Long: "Create a data directory from a snapshot. The command is `muster restore` with the defaults of\n" +
			"`etcdutl snapshot restore`, whose command lines it accepts. `muster help restore` has the details.\n\n" + snapshotFileHelp,
	}
	a.addRestore(cmd, true)
	for name, usage := range map[string]string{
		"data-dir": "data directory to create (default: NAME.etcd)",
		"name":     `name of the member (default "` + etcdMemberName + `")`,
		"cluster":  `name of the new cluster (default: --initial-cluster-token, or "` + etcdClusterName + `")`,
	} {
		cmd.Flag(name).Usage, cmd.Flag(name).DefValue = usage, ""
	}
	return cmd
}

// addRestore gives cmd the flags and the function of a restore. With likeEtcdutl, the defaults are those of etcdutl.
func (a *app) addRestore(cmd *cobra.Command, likeEtcdutl bool) {
	var dir, initialCluster, token string
	var opt snapshot.RestoreOptions
	node, flags := &opt.Node, cmd.Flags()
	flags.StringVar(&dir, "data-dir", "",
		"data directory to create (default: NAME.muster, or NAME.etcd if --initial-cluster lists several members)")
	flags.StringVar(&node.Name, "name", "", "name of the member (default: the host name)")
	flags.StringVar(&node.Cluster, "cluster", "muster", "name of the new cluster")
	flags.Int64Var(&opt.BumpRevision, "bump-revision", 0, "number to add to the revision of the store")
	flags.BoolVar(&opt.MarkCompacted, "mark-compacted", false, "mark all history as compacted, which ends the watches of old clients")
	flags.StringVar(&initialCluster, "initial-cluster", "",
		"all members as NAME=URL,... as for etcdutl; they are the seeds if the node is started without any")
	addReadFlags(flags, &opt.Options)
	out := a.newOutput(flags)
	// These flags are accepted so that command lines for etcdutl work.
	flags.Int64Var(&opt.BumpRevision, "revision-bump", 0, "")
	flags.StringVar(&token, "initial-cluster-token", "", "")
	flags.StringP("write-out", "w", "", "")
	for _, name := range []string{"revision-bump", "initial-cluster-token", "write-out"} {
		flags.Lookup(name).Hidden = true
	}
	ignoreFlags(flags, "initial-advertise-peer-urls", "initial-memory-map-size", "wal-dir")
	cmd.Args = wantArgs(1, 1)
	var source *backupSource
	if !likeEtcdutl {
		source = a.newBackupSource(flags).withKeys().withMoment()
		flags.Lookup("from").Usage = "directory or s3://BUCKET/PREFIX with the backups to restore, instead of FILE"
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if flags.Changed("from") {
				return noArgs(cmd, args)
			}
			return wantArgs(1, 1)(cmd, args)
		}
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if opt.BumpRevision < 0 {
			return exit.Usagef("--bump-revision %d: revisions can't decrease", opt.BumpRevision)
		}
		if likeEtcdutl {
			node.Name, token = cmp.Or(node.Name, etcdMemberName), cmp.Or(token, etcdClusterName)
		}
		givenDir := dir
		if node.Name, dir, err = serveflags.Defaults(node.Name, dir); err != nil {
			return exit.Usagef("%w", err)
		}
		several := strings.Contains(initialCluster, ",")
		if several {
			if node.Seeds, err = etcdflags.RestoreSeeds(initialCluster, node.Name); err != nil {
				return exit.Usagef("%w", err)
			}
		}
		if several || likeEtcdutl {
			// These are the defaults of etcdutl and of `muster serve --etcd-flags`.
			dir = cmp.Or(givenDir, node.Name+".etcd")
			if !flags.Changed("cluster") {
				node.Cluster = cmp.Or(token, node.Cluster)
			}
		}
		log, err := logging.New(a.err, "info", "text")
		if err != nil {
			return err
		}
		opt.BeforeWrite = func() error { return etcddata.BeforeRestore(dir, log) }
		switch {
		case len(args) == 0:
			return a.restoreBackup(cmd, out, source, dir, opt)
		case isMemberDirectory(args[0]): // handled below
		case isTarget(args[0]) && likeEtcdutl:
			return exit.Usagef("%s is not a snapshot file; to restore the backups in it, run `muster restore --from %s`",
				args[0], shellWord(args[0]))
		case isTarget(args[0]):
			source.config.Location = args[0]
			return a.restoreBackup(cmd, out, source, dir, opt)
		}
		if source != nil && source.givenFlag() != "" {
			return exit.Usagef("--%s needs --from TARGET; it does not apply to a snapshot", source.givenFlag())
		}
		if etcddata.IsDirectory(args[0]) {
			return a.restoreEtcdDirectory(cmd, out, args[0], dir, opt, log)
		}
		if flags.Changed("wal-dir") {
			printf(a.err, "warning: --wal-dir has no effect: the log is in %s\n", dir)
		}
		progress := a.newProgress()
		opt.Progress = func(percent int) { progress("restoring: %d %%", percent) }
		var r muster.Restoration
		if isMemberDirectory(args[0]) {
			r, err = a.restoreStopped(cmd, args[0], dir, opt)
		} else {
			err = a.readSnapshot(cmd.Context(), args[0], func(ctx context.Context, file io.Reader) (err error) {
				r, err = snapshot.Restore(ctx, file, dir, opt)
				return err
			})
		}
		if err == nil {
			err = etcddata.Supersede(dir, several || likeEtcdutl)
		}
		if err != nil {
			return explainBackupFile(err, args[0])
		}
		return out.print(r, func(w io.Writer) { printRestoration(w, r, node.Seeds) })
	}
}

func printRestoration(w io.Writer, r muster.Restoration, seeds string) {
	printf(w, `Restored into %s: member %s (%s) of the new cluster %q, from snapshot %s.

Restore the same file on the other machines, or leave their data directories empty.
`, r.Dir, r.Name, r.ID, r.Cluster, r.Backup)
	printHowToStart(w, r, seeds, "A snapshot")
}

// printHowToStart prints how to start a restored node. source names what it was restored from.
func printHowToStart(w io.Writer, r muster.Restoration, seeds, source string) {
	printf(w, `All nodes need the same seeds. Start this member:
  muster serve --name %s --cluster %s --data-dir %s --seeds %s
`, r.Name, r.Cluster, r.Dir, cmp.Or(seeds, "PEER-ADDRESSES"))
	if seeds == "" {
		printf(w, `Or start this node without --seeds, as the only member of cluster %s, and the others with:
  muster serve --join-only --cluster %s --seeds PEER-ADDRESS-OF-%s
`, r.ClusterID, r.Cluster, strings.ToUpper(r.Name))
	}
	printf(w, `
%s holds no token and no TLS settings. If the old cluster had a token, add --token-file FILE
on every node, or the data is served in plain text. Its clients then need new certificates.
`, source)
}

// keepsDefaultName reports whether a node whose start has failed with err must be started as
// [etcdMemberName] instead. Scripts for etcdutl often restore without --name, and then start the member
// under its usual name. etcd renames the member in that case, but the name of a muster node is fixed.
func keepsDefaultName(err error, flags *serveflags.Flags, node muster.Config) bool {
	if !errors.Is(err, muster.ErrData) || node.Name == etcdMemberName || flags.HasName() && !flags.EtcdFlags {
		return false
	}
	stored, err := muster.Inspect(node.DataDir)
	return err == nil && stored.Name == etcdMemberName
}
