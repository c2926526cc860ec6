package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/cmd/muster/internal/undo"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/kv"
)

// undoRun holds the flags and the state of `muster backup undo`.
type undoRun struct {
	app     *app
	session *session
	source  *backupSource

	prefix                    string
	all, yes, dryRun, showAll bool
	options                   undo.Options

	status backups.Status // of the cluster's own backups
	plan   *undo.Plan
	report undoReport
}

func (a *app) backupUndoCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "undo --prefix PREFIX --at TIME",
		Short: "Bring the keys with a prefix back to an earlier moment, in the running cluster",
		Long: `Bring the keys with a prefix back to an earlier moment. The command compares the backup with
the running cluster, shows what would change, and asks. It then makes ordinary writes with
your permissions, in several transactions. Keys that were created since are deleted.

A key that somebody changes after the comparison is left alone, and reported. A key whose
lease has ended is skipped, so that a lock does not come back for ever. If the command is
interrupted, repeat it with the same moment. The exit code is 4 if only a part was written.

Reading backups through the cluster needs the role root. Other users need --from.`,
		Args: noArgs,
	}
	flags := cmd.Flags()
	u := &undoRun{app: a, source: a.newBackupSource(flags).withKeys().withMoment().withScratch()}
	flags.StringVar(&u.prefix, "prefix", "", "bring back the keys that begin with this text")
	flags.BoolVar(&u.all, "all", false, "bring back all keys, instead of --prefix")
	flags.BoolVar(&u.options.KeepNew, "keep-new", false, "keep the keys that were created since")
	flags.BoolVar(&u.options.WithoutLease, "without-lease", false, "restore keys whose lease has ended, without a lease")
	flags.BoolVar(&u.dryRun, "dry-run", false, "only show what would change")
	flags.BoolVar(&u.yes, "yes", false, "don't ask")
	flags.BoolVar(&u.showAll, "show-all", false, fmt.Sprintf("list all keys, not only the first %d of each kind", shownKeys))
	return a.longBackupCommand(cmd, func(ctx context.Context, s *session, _ []string) (err error) {
		if err := cmp.Or(u.checkFlags(), u.source.parse()); err != nil {
			return err
		}
		u.session, u.options.Prefix = s, []byte(u.prefix)
		defer u.source.close()
		interrupted := interruptible(ctx, func(ctx context.Context) error {
			err = u.source.inScratch(func(scratch string) error { return u.run(ctx, scratch) })
			return err
		})
		if exit.CodeOf(err) == exit.Unknown { // keys were written, but the error of interruptible says that nothing was changed
			return err
		}
		return interrupted
	})
}

func (u *undoRun) checkFlags() error {
	switch {
	case u.prefix == "" && !u.all: // often a variable of the shell that is not set
		return exit.Usagef("--prefix is missing or empty; to bring back all keys, use --all")
	case u.prefix != "" && u.all:
		return exit.Usagef("--prefix and --all can't be used together")
	case len(u.source.momentFlags()) == 0:
		return exit.Usagef("give the moment to go back to, with --at TIME or --at-revision N")
	}
	return nil
}

func (u *undoRun) run(ctx context.Context, scratch string) error {
	// Leases are looked up while the keys are read, and a connection serves one request at a time.
	reader, conn := u.session.Conn(), u.session.Conn()
	defer reader.Close()
	defer conn.Close()
	cluster := undo.Cluster{Range: reader.Range, KV: pb.NewKVClient(conn), Leases: pb.NewLeaseClient(conn)}
	if err := u.compare(ctx, cluster, scratch); err != nil {
		return err
	}
	asks := !u.yes && !u.dryRun && client.IsTerminal(u.app.in)
	var err error
	if !u.session.json() {
		err = u.printPlan(u.session)
	} else if asks {
		err = u.printPlan(u.app.err)
	}
	switch {
	case err != nil:
		return err
	case u.dryRun, u.plan.Counts.Writes() == 0:
	case u.yes, asks && u.app.confirm(ctx, "Make these changes?"):
		err = u.apply(ctx)
	case asks:
		err = errors.New("nothing was changed")
	default:
		err = exit.WithHint(exit.Usagef("nothing was changed, because there is no terminal on which to ask"),
			"To make these changes, add --yes.")
	}
	return errors.Join(err, u.printResult())
}

// compare compares the backed-up state with the cluster, and stores the result in u.plan.
func (u *undoRun) compare(ctx context.Context, cluster undo.Cluster, scratch string) error {
	// This request also fails early if the user may not read the keys.
	now, err := undo.Revision(ctx, cluster, u.options.Prefix)
	if err != nil {
		return err
	}
	if u.status, err = u.session.backupStatus(ctx); err != nil {
		return err
	}
	if err := u.source.open(ctx, u.session); err != nil {
		return err
	}
	if u.source.moment.Revision <= now {
		if err := u.source.awaitMoment(ctx, u.session); err != nil {
			return err
		}
	}
	var dir string
	if dir, u.report.restorePoint, err = u.source.extract(ctx, scratch, u.options.Prefix); err != nil {
		return err
	}
	progress := u.app.newStepProgress()
	u.options.Progress = func(keys int64) { progress("comparing: %d keys", keys) }
	return kv.EditImage(vfs.Default, dir, func(earlier *kv.Store, _ uint64) (err error) {
		u.plan, err = undo.Compare(ctx, cluster, earlier, filepath.Join(scratch, "plan"), u.options)
		return err
	})
}

// apply carries out the plan, and records the result in u.report.
func (u *undoRun) apply(ctx context.Context) error {
	progress, total := u.app.newStepProgress(), u.plan.Counts.Writes()
	var missed int64 // number of keys that were not written, and that a repeated command would offer to write
	result, err := u.plan.Apply(ctx, undo.ApplyOptions{
		// The process may be killed before it prints the result.
		Begin:    func(revision int64) { printf(u.app.err, "writing; the cluster is at revision %d\n", revision) },
		Progress: func(written int64) { progress("writing: %d of %d keys", written, total) },
		Omitted: func(s *undo.Step, reason undo.Reason) {
			if reason != undo.LeaseEnded {
				missed++
			}
			if u.report.OmittedCount++; u.showAll || len(u.report.Omitted) < shownKeys {
				u.report.Omitted = append(u.report.Omitted, omittedKey{newJSONKey(s.Key), reason})
			}
		},
	})
	u.report.Applied, u.report.Before = true, result.Before
	u.report.Written, u.report.Unknown = result.Written, result.Unknown
	hint := fmt.Sprintf("To write the rest, repeat the command with --at-revision %d.", u.report.Revision)
	if ctx.Err() != nil && err != nil {
		err = errors.New("interrupted")
	} else if err == nil && missed > 0 {
		err = fmt.Errorf("%d of %d keys were not written", missed, total)
		hint = "Look at these keys. If you repeat the command, it compares them anew and offers to overwrite them."
	}
	if err == nil || result.Written == 0 && !result.Unknown {
		return err
	}
	return &exit.Error{Err: fmt.Errorf("only a part was undone: %w", err), Code: exit.Unknown, Hint: hint}
}

// confirm asks a question on the terminal, and reports whether the user has typed yes before ctx ended.
func (a *app) confirm(ctx context.Context, question string) bool {
	fmt.Fprintf(a.err, "\n%s [y/N] ", question)
	typed := make(chan string, 1)
	go func() { // a read from a terminal can't be interrupted
		line, err := bufio.NewReader(a.in).ReadString('\n')
		if err == io.EOF {
			line = ""
		}
		typed <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case line := <-typed:
		return line == "y" || line == "yes"
	case <-ctx.Done():
		return false
	}
}
