package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/undo"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/service/space"
)

// undoRun holds the flags and the state of `muster backup undo`.
type undoRun struct {
	proc    *cmdline.Process
	session *client.Session
	source  *Source

	prefix, key               string
	all, yes, dryRun, showAll bool
	skipQuotaCheck            bool
	options                   undo.Options

	status backups.Status // of the cluster's own backups
	plan   *undo.Plan
	after  int64 // revision of the last write
	report UndoReport
}

func undoCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "undo KEY|--prefix PREFIX --at TIME",
		Short: "Bring the keys with a prefix back to an earlier moment, in the running cluster",
		Long: `Bring one key, or the keys with a prefix, back to an earlier moment.

The command compares the backup with the running cluster, shows what would change, and asks.
It then makes ordinary writes with your permissions, in several transactions. Keys that were
created since are deleted.

A key that somebody changes after the comparison is left alone, and reported. A key whose
lease has ended is skipped, so that a lock does not come back for ever. If the command is
interrupted, repeat it with the same moment. The exit code is 4 if only a part was written.

If the earlier keys don't fit a quota, the command writes nothing, and --dry-run fails too.
Under the alarm NOSPACE, an undo that frees space makes its deletes, and prints the next steps.

Reading backups through the cluster needs the role root. Other users need --from.`,
		Args: cmdline.Args(0, 1),
	}
	flags := cmd.Flags()
	u := &undoRun{proc: p, source: newSource(p, flags).WithKeys().WithMoment().WithScratch()}
	flags.StringVar(&u.prefix, "prefix", "", "bring back the keys that begin with this text")
	flags.BoolVar(&u.all, "all", false, "bring back all keys, instead of --prefix")
	flags.BoolVar(&u.options.KeepNew, "keep-new", false, "keep the keys that were created since")
	flags.BoolVar(&u.options.WithoutLease, "without-lease", false, "restore keys whose lease has ended, without a lease")
	flags.BoolVar(&u.options.MakeRoom, "make-room", false,
		"for a full store: only delete, also the keys whose values have grown; a second undo brings those back")
	flags.BoolVar(&u.skipQuotaCheck, "skip-quota-check", false, "write even if the keys don't seem to fit a quota")
	flags.BoolVar(&u.dryRun, "dry-run", false, "only show what would change")
	flags.BoolVar(&u.yes, "yes", false, "don't ask")
	flags.BoolVar(&u.showAll, "show-all", false,
		fmt.Sprintf("list all keys, not only the first %d of each kind", shownKeys))
	return longCommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) (err error) {
		if len(args) == 1 {
			u.key, u.options.OneKey = args[0], true
		}
		if err := cmp.Or(u.checkFlags(), u.source.Parse()); err != nil {
			return err
		}
		u.session, u.options.Prefix = s, []byte(cmp.Or(u.key, u.prefix))
		defer u.source.Close()
		interrupted := cmdline.Interruptible(ctx, func(ctx context.Context) error {
			err = u.source.InScratch(func(scratch string) error { return u.run(ctx, scratch) })
			return err
		})
		// Prefer an error that warns that keys may have been written. After a signal, Interruptible's error would
		// wrongly claim that nothing has changed.
		if cmdline.ExitCodeOf(err) == cmdline.ExitUnknown {
			return err
		}
		return interrupted
	})
}

func (u *undoRun) checkFlags() error {
	switch {
	case u.options.OneKey && (u.key == "" || u.prefix != "" || u.all):
		return cmdline.Usagef("unexpected argument %q: give one of KEY, --prefix PREFIX and --all", u.key)
	case u.prefix == "" && u.key == "" && !u.all: // often a variable of the shell that is not set
		return cmdline.Usagef("--prefix is missing or empty; to bring back all keys, use --all")
	case u.prefix != "" && u.all:
		return cmdline.Usagef("--prefix and --all can't be used together")
	case len(u.source.MomentFlags()) == 0:
		return cmdline.Usagef("give the moment to go back to, with --at TIME or --at-revision N; `muster backup log` finds it")
	}
	return nil
}

func (u *undoRun) run(ctx context.Context, scratch string) error {
	// Use two connections: leases are looked up while keys are read, and a Conn serves one request at a time.
	reader, conn := u.session.Conn(), u.session.Conn()
	defer reader.Close()
	defer conn.Close()
	cluster := undo.Cluster{Range: reader.Range, KV: pb.NewKVClient(conn), Leases: pb.NewLeaseClient(conn)}
	if err := u.compare(ctx, cluster, scratch); err != nil {
		return err
	}
	room, err := u.readRoom(ctx, pb.NewMaintenanceClient(conn))
	if err != nil {
		return err
	}
	obstacle := u.checkRoom(room)
	asks := !u.yes && !u.dryRun && cmdline.IsTerminal(u.proc.In)
	if !u.session.JSON() {
		err = u.printPlan(u.session)
	} else if asks {
		err = u.printPlan(u.proc.Err)
	}
	switch {
	case err != nil:
		return err
	case u.dryRun, u.plan.Counts.Writes() == 0, obstacle != nil && !u.plan.DeletesOnly:
		err = obstacle
	case u.yes, asks && u.proc.Confirm(ctx, "Make these changes?"):
		if err = u.apply(ctx, obstacle); err == nil && room.Alarm {
			defer fmt.Fprintln(u.proc.Err, "The alarm NOSPACE is still raised. "+u.howToFreeSpace())
		}
	case asks:
		err = errors.New("nothing was changed")
	default:
		err = cmdline.WithHint(cmdline.Usagef("nothing was changed, because there is no terminal on which to ask"),
			"To make these changes, add --yes.")
	}
	return errors.Join(err, u.printResult())
}

// readRoom asks the cluster for its quotas, their usage, and the alarm NOSPACE.
func (u *undoRun) readRoom(ctx context.Context, member pb.MaintenanceClient) (room undo.Room, _ error) {
	alarms, alarmErr := member.Alarm(ctx, &pb.AlarmRequest{Alarm: pb.AlarmType_NOSPACE})
	st, statusErr := member.Status(ctx, &pb.StatusRequest{})
	room.Alarm, room.Used, room.Limit = len(alarms.GetAlarms()) > 0, st.GetDbSizeInUse(), st.GetDbSizeQuota()
	list, err := u.session.WithTimeout(ctx, space.QuotaClient{Admin: u.session.Reader()}.Quotas)
	if slices.ContainsFunc(list.Quotas, func(q space.Quota) bool { return q.UsageHidden }) {
		list.Quotas, err = nil, errors.New("a quota also covers keys that you may not read")
	}
	if room.Quotas, room.QuotasHidden = list.Quotas, err != nil; err != nil {
		cmdline.Printf(u.proc.Err, "warning: the quotas of prefixes can't be checked in advance: %v\n", err)
	}
	return room, cmp.Or(alarmErr, statusErr)
}

// checkRoom returns an error with advice if the cluster lacks the space or quota for the planned writes.
func (u *undoRun) checkRoom(room undo.Room) error {
	err, hint := u.plan.Fit(room), "`muster quota list` shows the quotas, and `muster quota set` raises one."
	switch {
	case u.options.MakeRoom && u.plan.Counts.Writes() > 0:
		err, hint = errors.New("--make-room only deletes"), ""
	case err == nil, u.skipQuotaCheck && !room.Alarm:
		return nil
	case u.plan.DeletesOnly:
		hint = "Without --dry-run, the command makes the deletes, and prints the next steps."
	case errors.Is(err, undo.ErrStoreFull):
		hint = u.howToFreeSpace() + "\nIf the keys to undo fill the store themselves, first run this command with --make-room."
		if !room.Alarm {
			hint += "\nThe size is an estimate; --skip-quota-check tries the writes anyway."
		}
	}
	u.report.Obstacle, u.report.DeletesOnly = err.Error(), u.plan.DeletesOnly
	return cmdline.WithHint(err, hint)
}

// howToFreeSpace returns the commands that let a full store take puts again.
func (u *undoRun) howToFreeSpace() string {
	return fmt.Sprintf("To free the space of deleted keys and of all history, run:\n"+
		"  muster compact %d --physical && muster alarm disarm", max(u.plan.LastRevision, u.after))
}

// compare compares the backed-up state with the cluster, and stores the result in u.plan.
func (u *undoRun) compare(ctx context.Context, cluster undo.Cluster, scratch string) error {
	// Fetching the revision also serves as an early check that the user may read the keys.
	now, err := undo.Revision(ctx, cluster, u.options)
	if err != nil {
		return err
	}
	if u.status, err = u.session.BackupStatus(ctx); err != nil {
		return err
	}
	if err := u.source.Open(ctx, u.session); err != nil {
		return err
	}
	if u.source.Moment.Revision <= now {
		if err := u.source.AwaitMoment(ctx, u.session); err != nil {
			return err
		}
	}
	progress := u.proc.NewProgress()
	u.options.Progress = func(keys int64) { progress("comparing: %d keys", keys) }
	return u.source.WithStore(ctx, u.options.Prefix, func(earlier *kv.Store, point RestorePoint) (err error) {
		u.report.RestorePoint = point
		u.plan, err = undo.Compare(ctx, cluster, earlier, filepath.Join(scratch, "plan"), u.options)
		return err
	})
}

// apply writes the planned changes, and records the result in u.report. obstacle is the error from checkRoom.
func (u *undoRun) apply(ctx context.Context, obstacle error) error {
	progress, total := u.proc.NewProgress(), u.plan.Counts.Writes()
	var missed int64 // number of keys that were not written, and that a repeated command would offer to write
	result, err := u.plan.Apply(ctx, undo.ApplyOptions{
		// Print the starting revision now, in case the process is killed before it prints the result.
		Begin:    func(revision int64) { cmdline.Printf(u.proc.Err, "writing; the cluster is at revision %d\n", revision) },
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
	u.report.Applied, u.report.Before, u.after = true, result.Before, result.After
	u.report.Written, u.report.Unknown = result.Written, result.Unknown
	hint := fmt.Sprintf("To write the rest, repeat the command with --at-revision %d.", u.report.Revision)
	if u.options.MakeRoom {
		hint += " Leave out --make-room."
	}
	if err = cmp.Or(err, obstacle); obstacle != nil || errors.Is(err, rpctypes.ErrGRPCNoSpace) {
		hint = u.howToFreeSpace() + "\n" + hint
	}
	if kv.IsQuotaExceeded(err) {
		hint = "If you know that the earlier keys fit the quota, --make-room deletes the newer ones first.\n" + hint
		err = cmdline.WithHint(err, hint)
	}
	if ctx.Err() != nil && err != nil {
		err = errors.New("interrupted")
	} else if err == nil && missed > 0 {
		err = fmt.Errorf("%d of %d keys were not written", missed, total)
		hint = "Look at these keys. If you repeat the command, it compares them anew and offers to overwrite them."
	}
	if err == nil || result.Written == 0 && !result.Unknown {
		return err
	}
	return &cmdline.ExitError{Err: fmt.Errorf("only a part was undone: %w", err), Code: cmdline.ExitUnknown, Hint: hint}
}
