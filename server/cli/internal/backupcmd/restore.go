package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// Restore returns the command `muster restore`.
func Restore(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE|--from TARGET --data-dir DIR",
		Short: "Create a new cluster from backups, or from a snapshot of muster or etcd",
		Long: `Create a data directory for a member of a new cluster, with the contents of a snapshot,
or with the state of any moment in the backups on a target (see ` + "`muster help backup`" + `).

  muster restore snapshot.db --data-dir DIR
  muster restore --from s3://bucket/prefix --at '2026-12-01 10:04' --data-dir DIR

Stop all members of the old cluster. Run the command with the same file and options on
each machine, and start the nodes as usual: they found one cluster as soon as all seeds
respond. Nodes that were restored from different files don't serve.

It is enough to restore one node. Nodes with empty data directories join and receive the
data. A node that is started without seeds, and was restored without --initial-cluster,
serves at once.

` + snapshotFileHelp + `

If FILE is from a Go program that embeds the library, DIR is for that program. The command then
needs --data-dir and --name, and refuses the flags for the server; see docs/library/backup.md.

FILE may also be the data directory of a stopped etcd, and the same as DIR. That includes the
writes that are only in etcd's log; --wal-dir names the log if it is elsewhere.

Likewise FILE may be the data directory of a stopped muster member, even a damaged one. The
command then restores what is intact, and lists what is missing. If FILE is the same as DIR,
it moves the member's files to a subdirectory.

If the source is known to lack data, the command restores the rest and exits with 8.

The new cluster has a new ID, so members of the old cluster can't connect to it.
Keys, leases, users, roles, quotas and alarms are restored; backups record no alarms.
The settings for backups are not restored.

Clients may have seen newer revisions than the source has. So when the new cluster starts,
its revision jumps above them, to a number from the clock, and its history counts as
compacted. Clients that watch, as Kubernetes does, then read everything again.
The jump ` + cmdline.PreventsDowngrade + `.
--bump-revision 0 keeps the revisions and their history, and so does the import of a stopped etcd.

DIR must have no files of muster. If a member with etcd's flags has used DIR, it is enough
to remove DIR/member: the command then moves muster's files to a subdirectory.

The disk needs as much free space as the plain snapshot has, and as much again for a
temporary copy unless FILE is the plain snapshot; TMPDIR names another place for that
copy. If the restore fails or is interrupted, repeat it: no new member starts in DIR until then.

` + cmdline.WhichCommand,
	}
	addRestore(p, cmd, false, nil)
	return cmd
}

// snapshotRestore returns the command `muster snapshot restore`, or that of etcdutl if locate is not nil.
func snapshotRestore(p *cmdline.Process, locate Locator) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Create a new cluster from a snapshot, with the flags and defaults of etcdutl",
		Long: "Create a data directory from a snapshot. The command is `muster restore` with the defaults of\n" +
			"`etcdutl snapshot restore`, whose command lines it accepts. Only under the name etcdutl does it\n" +
			"keep the revisions by default. `muster help restore` has the details.\n\n" + snapshotFileHelp,
	}
	addRestore(p, cmd, true, locate)
	for name, text := range map[string]string{
		"data-dir": "data directory to create (default: NAME.etcd)",
		"name":     `name of the member (default "` + etcdflags.DefaultMemberName + `")`,
		"cluster":  `name of the new cluster (default: --initial-cluster-token, or "` + etcdflags.DefaultClusterName + `")`,
	} {
		cmd.Flag(name).Usage, cmd.Flag(name).DefValue = text, ""
	}
	return cmd
}

// restoreCall holds the flags of `muster restore` or `muster snapshot restore`.
type restoreCall struct {
	proc        *cmdline.Process
	flags       *pflag.FlagSet
	out         *cmdline.Printer
	log         *slog.Logger
	likeEtcdutl bool    // the defaults are those of etcdutl
	locate      Locator // nil unless the program runs under the name etcdutl

	dir, initialCluster, token string
	bump                       int64
	markCompacted              bool
	hasDirAndName              bool // neither --data-dir nor --name has its default

	opt     restore.Options
	read    snapshot.Options
	backups *Source      // nil with likeEtcdutl
	library *libraryFile // set once FILE has turned out to be from Node.Backup
}

// addRestore registers the restore flags on cmd, and makes cmd run the restore.
func addRestore(p *cmdline.Process, cmd *cobra.Command, likeEtcdutl bool, locate Locator) {
	flags := cmd.Flags()
	c := &restoreCall{proc: p, flags: flags, out: cmdline.NewPrinter(p.Out, flags), likeEtcdutl: likeEtcdutl, locate: locate}
	flags.StringVar(&c.dir, "data-dir", "",
		"data directory to create (default: NAME.muster, or NAME.etcd if --initial-cluster lists several members)")
	flags.StringVar(&c.opt.Name, "name", "", "name of the member (default: the host name)")
	flags.StringVar(&c.opt.Cluster, "cluster", "", `name of the new cluster (default: the old name, or "muster")`)
	bumpUsage := "number to add to the revision of the store"
	compactedUsage := "mark all history as compacted, which ends the watches of old clients"
	if locate == nil {
		bumpUsage = cmdline.BumpUsage
		compactedUsage += " (default: true if the revision is raised)"
	}
	flags.Int64Var(&c.bump, "bump-revision", 0, bumpUsage)
	flags.BoolVar(&c.markCompacted, "mark-compacted", false, compactedUsage)
	flags.StringVar(&c.initialCluster, "initial-cluster", "",
		"all members as NAME=URL,... as for etcdutl; they are the seeds if the node is started without any")
	addReadFlags(flags, &c.read)
	// These flags are accepted so that command lines for etcdutl work.
	flags.Int64Var(&c.bump, "revision-bump", 0, "etcdutl's other name for --bump-revision")
	flags.StringVar(&c.token, "initial-cluster-token", "", "name of the cluster, in a command line for etcdutl")
	flags.StringP("write-out", "w", "", "has no effect")
	flags.String("wal-dir", "", "etcd's --wal-dir, if the source is a data directory of etcd")
	for _, name := range []string{"revision-bump", "initial-cluster-token", "write-out", "wal-dir"} {
		flags.Lookup(name).Hidden = true
	}
	cmdline.IgnoreFlags(flags, "initial-advertise-peer-urls", "initial-memory-map-size")
	cmd.Args = cmdline.Args(1, 1)
	if !likeEtcdutl {
		c.backups = newSource(p, flags).WithKeys().WithMoment()
		flags.Lookup("from").Usage = "directory or s3://BUCKET/PREFIX with the backups to restore, instead of FILE"
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if flags.Changed("from") {
				return cmdline.NoArgs(cmd, args)
			}
			return cmdline.Args(1, 1)(cmd, args)
		}
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		// A mistake must not block a directory that the command line doesn't name. Scripts for etcdutl may try a restore
		// before each start, so for them only a file that exists marks the directory; see fromSnapshot.
		if c.dir != "" && !c.likeEtcdutl {
			takeover.MarkUnlessHasData(c.dir)
		}
		if err := c.parse(); err != nil {
			return err
		}
		defer p.ShowElapsed("restoring")()
		if len(args) == 0 {
			return c.fromBackups(cmd.Context())
		}
		return c.fromPath(cmd.Context(), args[0])
	}
}

// parse checks the flags, and fills in the defaults.
func (c *restoreCall) parse() (err error) {
	opt := &c.opt
	if c.bump < 0 {
		return cmdline.Usagef("--bump-revision %d: revisions can't decrease", c.bump)
	}
	if c.locate != nil || c.flags.Changed("bump-revision") || c.flags.Changed("revision-bump") {
		opt.BumpRevision = &c.bump
	}
	if c.locate != nil || c.flags.Changed("mark-compacted") {
		opt.MarkCompacted = &c.markCompacted
	}
	name, cluster, dir := opt.Name, c.token, c.dir
	c.hasDirAndName = dir != "" && name != ""
	if c.likeEtcdutl {
		name, cluster = cmp.Or(name, etcdflags.DefaultMemberName), cmp.Or(cluster, etcdflags.DefaultClusterName)
	}
	if opt.Name, c.dir, err = serveflags.Defaults(name, dir); err != nil {
		return cmdline.Usagef("%w", err)
	}
	if strings.Contains(c.initialCluster, ",") {
		if opt.Seeds, err = etcdflags.RestoreSeeds(c.initialCluster, opt.Name); err != nil {
			return cmdline.Usagef("%w", err)
		}
	}
	if c.hasEtcdLayout() {
		c.dir = cmp.Or(dir, opt.Name+".etcd")
		if !c.flags.Changed("cluster") {
			opt.Cluster = cmp.Or(cluster, opt.Cluster)
		}
	}
	if c.locate != nil {
		c.dir = c.locate(c.proc.Env, c.dir)
	}
	showReading(c.proc, &c.read, "restoring")
	opt.EtcdProgress = c.read.Progress
	c.log, err = cmdline.NewLogger(c.proc.Err, "info", "text")
	return err
}

// hasEtcdLayout reports whether the data directory is named and laid out as for `muster serve --etcd-flags`.
func (c *restoreCall) hasEtcdLayout() bool {
	return c.likeEtcdutl || strings.Contains(c.initialCluster, ",")
}

// fromPath restores from the path given as the FILE argument.
func (c *restoreCall) fromPath(ctx context.Context, path string) error {
	run := c.fromSnapshot
	switch info, err := os.Stat(path); {
	case path == "-":
	case takeover.IsDirectory(path):
		run = c.fromEtcd
	case !recovery.LastStart(path).IsZero():
		run = c.fromMember
	case strings.HasPrefix(path, "s3://"), err == nil && info.IsDir():
		if c.likeEtcdutl {
			return filekind.Explain(notAFileError(path), fsys.OS, path)
		}
		c.backups.Config.Location = path
		return c.fromBackups(ctx)
	}
	if c.backups != nil && c.backups.GivenFlag() != "" {
		return cmdline.Usagef("--%s needs --from TARGET; it does not apply to a snapshot", c.backups.GivenFlag())
	}
	if c.flags.Changed("wal-dir") && !takeover.IsDirectory(path) {
		cmdline.Printf(c.proc.Err, "warning: --wal-dir has no effect: the log is in %s\n", c.dir)
	}
	r, err := run(ctx, path)
	switch {
	case err != nil:
		return err
	case c.library != nil:
		return cmp.Or(c.printLibrary(r.Restoration), cmdline.IfMissing(c.library.Missing))
	}
	return cmp.Or(c.out.Print(r, func(w io.Writer) {
		cmdline.Field(w, "revision", "%d", r.Revision)
		printRestore(w, &r, c.opt.Seeds, "")
	}), reportDoubt(c.proc, r.Missing, c.locate != nil && r.Source == restore.KindSnapshot))
}

func (c *restoreCall) fromSnapshot(ctx context.Context, path string) (r restore.Result, err error) {
	c.read.Library, c.read.TempDir = true, fsys.TempDirFor(fsys.OS, c.dir)
	err = readSnapshotFile(ctx, c.proc, path, func(ctx context.Context, in io.Reader) error {
		undo := takeover.MarkUnlessHasData(c.dir)
		file, err := snapshot.Open(ctx, in, c.read)
		if err != nil {
			return err
		}
		defer file.Close()
		switch {
		case file.Library != nil:
			c.library = describeLibrary(file.Library)
			r.Restoration, err = c.fromLibrary(ctx, file)
		case c.locate != nil && takeover.CanStage(c.dir):
			alone, _, _ := strings.Cut(c.initialCluster, "=")
			if r, err = takeover.Stage(ctx, file, c.dir, c.opt, alone); err == nil {
				undo() // scripts expect only the subdirectory "member"
			}
		default:
			r, err = takeover.Restore(ctx, restore.Opened{File: file}, c.dir, c.opt, c.hasEtcdLayout(), c.log)
		}
		return err
	})
	return r, err
}

func (c *restoreCall) fromEtcd(ctx context.Context, path string) (r restore.Result, err error) {
	err = cmdline.Interruptible(ctx, func(ctx context.Context) (err error) {
		r, err = takeover.Import(ctx, path, c.flags.Lookup("wal-dir").Value.String(), c.dir, c.opt, c.log)
		return err
	})
	return r, err
}

func (c *restoreCall) fromMember(ctx context.Context, path string) (r restore.Result, err error) {
	from := restore.Member{Dir: path, Save: snapshot.SalvageOptions{Progress: salvageProgress(c.proc)}, Read: c.read}
	from.Moved = func(to string) {
		path = to
		cmdline.Printf(c.proc.Err, "The member's files are now in %s. If the restore fails, repeat it from there.\n", to)
	}
	err = cmdline.Interruptible(ctx, func(ctx context.Context) (err error) {
		r, err = takeover.Restore(ctx, from, c.dir, c.opt, c.hasEtcdLayout(), c.log)
		return err
	})
	if err != nil && path != from.Dir {
		err = cmdline.WithHint(fmt.Errorf("the restore has not finished: %w", err), "Repeat it with "+wording.ShellQuote(path)+" as FILE.")
	}
	if err != nil {
		return r, err
	}
	printSalvage(c.proc.Err, r.FromMember)
	if n := r.FromMember.Unapplied; n > 0 {
		cmdline.Printf(c.proc.Err, "\nIntact log entries after a lost one: %d. To apply them all the same, restore the file of "+
			"`muster snapshot save FILE --data-dir %s --skip-lost-entries`.\n", n, wording.ShellQuote(path))
	}
	return r, nil
}
