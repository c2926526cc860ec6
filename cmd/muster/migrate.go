package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/config"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/migrationstate"
	"github.com/musterhq/muster/internal/etcd/service/migration"
)

func (s *session) migration() migration.Client { return migration.Client{Admin: &s.Client.Client} }

func (a *app) migrateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "migrate --from ENDPOINTS",
		Short: "Move the data of a running etcd to a new cluster, with the same revisions",
		Long: `Make a new, empty cluster follow a running etcd. The cluster copies a snapshot and then
every change, at the same revision. It serves reads and refuses writes until you run
` + "`muster migrate finish`" + `. The leader does the work, so you may interrupt this command.

--cacert, --cert, --key, --user and --password apply to both clusters; the user needs the
role root. If muster uses TLS, write https:// before --endpoint. The members store the
credentials for etcd in encrypted form. Repeat the command to replace them.`,
		Args: noArgs,
	}
	etcd := client.NewEtcd(cmd.Flags(), "from")
	noWait := cmd.Flags().Bool("no-wait", false, "return at once, instead of when the snapshot is copied")
	cmd.AddCommand(a.migrateStatusCommand(), a.migrateFinishCommand(), a.migrateAbortCommand(), a.migrateBackCommand())
	return a.migrationCommand(cmd, func(ctx context.Context, s *session, _ []string) error {
		source, err := etcd.Cluster(s.Client)
		if err != nil {
			return err
		}
		if (source.Key != "" || source.Password != "") && slices.ContainsFunc(s.Endpoints, isPlainRemote) {
			fmt.Fprintln(a.err, "warning: the credentials for etcd are sent to muster without TLS")
		}
		copied := func(st migration.Status) bool { return *noWait || st.Phase != migration.Copying }
		st, err := a.changeMigration(ctx, s, migrationChange{
			send: func(ctx context.Context) error { return s.migration().Start(ctx, source) },
			done: copied,
			hint: "The cluster goes on copying, and etcd is unchanged. Check with `muster migrate status`,\n" +
				"or give up with `muster migrate abort`.",
		})
		if err := s.printMigration(st, err); err != nil {
			return err
		}
		if st.Phase == migrationstate.Aborted || st.Difference != "" {
			return errors.New(cmp.Or(st.Difference, "another command has aborted the migration"))
		}
		return nil
	})
}

// isPlainRemote reports whether requests to an endpoint leave this machine without TLS.
func isPlainRemote(endpoint string) bool {
	host, _, _ := net.SplitHostPort(endpoint)
	return !strings.HasPrefix(endpoint, "https://") && host != "localhost" && !net.ParseIP(host).IsLoopback()
}

// migrationCommand is like clientCommand, but connects to muster over TLS only if the
// endpoint begins with https://, because the certificate flags may be meant for etcd.
func (a *app) migrationCommand(cmd *cobra.Command, run func(context.Context, *session, []string) error) *cobra.Command {
	c := client.New(cmd.Flags())
	c.ExplicitTLS = true
	return a.commandWith(c, cmd, needsServer(run))
}

func (a *app) migrateStatusCommand() *cobra.Command {
	return a.migrationCommand(&cobra.Command{
		Use: "status", Short: "Show how far the cluster is behind etcd, and whether both agree", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		return s.printMigration(s.migration().Status(ctx))
	})
}

// switchFlags registers the flags that control the final switchover of a migration. source
// names the old cluster in the help text, and timeout is the default of --wait.
func switchFlags(flags *pflag.FlagSet, source string, timeout time.Duration) *migrationstate.Switch {
	o := &migrationstate.Switch{}
	flags.BoolVar(&o.StopWrites, "stop-writes", false,
		"make "+source+" refuse all writes, by raising its alarm CORRUPT, instead of waiting until they end")
	config.DurationVar(flags, &o.Quiet, "quiet-period", migration.DefaultQuiet,
		"time without a write after which the writes count as ended")
	config.DurationVar(flags, &o.Timeout, "wait", timeout, "how long to try before giving up")
	return o
}

func checkSwitch(o *migrationstate.Switch) error {
	if o.Quiet <= 0 || o.Timeout <= 0 {
		return exit.Usagef("--quiet-period and --wait must be greater than zero")
	}
	return nil
}

func (a *app) migrateFinishCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finish",
		Short: "Wait for etcd's last write, compare both sides, and open muster for writes",
		Long: `Wait until etcd's writes have ended, copy the remaining time of all leases, check that
both sides hold the same data, and open muster for writes. Then point the clients at
muster, and stop etcd.

With --stop-writes, etcd refuses all writes of keys from then on. Without it, stop the
clients first: a later write to etcd does not reach muster. In both cases etcd still renews
leases, so move the clients within --lease-grace.

If the migration can't be finished within --wait, etcd takes writes again and muster keeps
following. Until then the leader continues, even if you interrupt this command.`,
		Args: noArgs,
	}
	options := switchFlags(cmd.Flags(), "etcd", migration.DefaultTimeout)
	config.DurationVar(cmd.Flags(), &options.LeaseGrace, "lease-grace", migration.DefaultLeaseGrace,
		"time after the switch in which no lease expires, so that clients can move")
	return a.migrationCommand(cmd, func(ctx context.Context, s *session, _ []string) error {
		if err := checkSwitch(options); err != nil {
			return err
		}
		deadline := time.Now().Add(options.Timeout)
		hint := fmt.Sprintf("The cluster may make the switch until %s. After that the attempt lapses, also if muster\n"+
			"is restarted. `muster migrate status` shows the outcome, and `muster migrate abort` cancels the attempt.",
			deadline.Format("15:04:05 MST"))
		if options.StopWrites {
			hint += "\n" + disarmHint
		} else {
			hint += "\nThis command does not stop etcd's writes."
		}
		finish := func(ctx context.Context) error { return s.migration().Finish(ctx, *options) }
		st, err := a.changeMigration(ctx, s, migrationChange{send: finish, done: settled, deadline: deadline, hint: hint})
		return cmp.Or(s.printMigration(st, err), finishError(st))
	})
}

const disarmHint = "etcd may refuse writes until muster's leader resumes them. If muster stays down and no client\n" +
	"has written to it, resume them yourself: run `etcdctl alarm disarm` against etcd."

// finishError returns an error unless the status allows moving the clients to muster.
func finishError(st migration.Status) error {
	switch {
	case st.Phase == migration.MovedBack, st.Phase == migration.Stopped:
		return errors.New("a later migration has moved the data to another cluster; a new migration needs a new cluster")
	case st.Difference != "":
		return errors.New(st.Difference)
	case st.Phase != migrationstate.Finished:
		return fmt.Errorf("the migration is not finished: %s", cmp.Or(st.Failure, "another command has aborted or restarted it"))
	}
	return nil
}

func (a *app) migrateAbortCommand() *cobra.Command {
	return a.migrationCommand(&cobra.Command{
		Use:   "abort",
		Short: "Stop following etcd",
		Long: `Stop following etcd, and let etcd take writes again if the migration has stopped them.
muster keeps its copy and stays read-only. ` + "`muster migrate --from`" + ` continues from there.
To use the members for something else, start them with empty data directories.`,
		Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		hint := "Check with `muster migrate status`.\n" + disarmHint
		return s.printMigration(a.changeMigration(ctx, s, migrationChange{send: s.migration().Abort, done: settled, hint: hint}))
	})
}

// settled reports whether a command can stop waiting for a migration's switchover: either
// etcd or muster accepts writes, or a problem prevents etcd's writes from being re-enabled.
func settled(st migration.Status) bool {
	if st.Phase == migrationstate.Finished {
		return st.Activity == "" // the leader may be comparing again
	}
	return st.Phase != migrationstate.Finishing && (!st.Stopped || st.Problem != "")
}

// migrationChange is a request that changes a migration, and says how to wait for its effect.
type migrationChange struct {
	send     func(context.Context) error
	done     func(migration.Status) bool
	deadline time.Time // after which the cluster gives up; zero: never
	hint     string    // the state that the command leaves if it stops waiting
}

// changeMigration sends a request, and then prints the progress until c.done returns true.
// It gives up on a signal, and soon after the deadline. Without a deadline, it gives up
// after a minute in which no member responds or the leader only fails.
func (a *app) changeMigration(ctx context.Context, s *session, c migrationChange) (migration.Status, error) {
	waiting, stop := signal.NotifyContext(context.WithoutCancel(ctx), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	unknown := func(err error) (migration.Status, error) {
		return migration.Status{}, &exit.Error{Err: cmp.Or(context.Cause(waiting), err), Code: exit.Unknown, Hint: c.hint}
	}
	endpoints := slices.Clone(s.Endpoints)
	ctx, cancel := s.Timeout(waiting)
	defer cancel()
	if err := c.send(ctx); waiting.Err() != nil || exit.CodeOf(err) == exit.Unknown {
		return unknown(err)
	} else if err != nil {
		return migration.Status{}, err
	}
	progress := a.newProgress()
	for working := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		ctx, cancel := s.Timeout(waiting)
		st, err := s.migration().Status(ctx)
		cancel()
		switch {
		case err != nil:
			endpoints = append(endpoints[1:], endpoints[0])
			s.Endpoints, st.Problem = endpoints, err.Error()
		case c.done(st):
			return st, nil
		case st.Problem == "":
			working = time.Now()
		}
		state, late := cmp.Or(st.Problem, st.Activity, string(st.Phase)), time.Since(working) > time.Minute
		if !c.deadline.IsZero() { // a cluster that responds gets time to resume etcd's writes
			late = time.Since(c.deadline) > time.Minute || err != nil && time.Now().After(c.deadline)
		}
		if late || waiting.Err() != nil {
			return unknown(fmt.Errorf("gave up waiting: %s", state))
		}
		progress("%s", state)
	}
}

func (a *app) migrateBackCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "back --to ENDPOINTS",
		Short: "Bring an etcd that was restored from a snapshot of muster up to date",
		Long: `Repeat muster's writes, at the same revisions, on an etcd that was restored from a
snapshot of muster. The command returns when muster's writes have ended and both sides hold
the same data. Then point the clients at etcd.

Nothing else may write to etcd, and no lease may expire there. So start this command before
etcd: it waits for etcd, and renews its leases. If it is interrupted, run it again.`,
		Args: noArgs,
	}
	etcd, options := client.NewEtcd(cmd.Flags(), "to"), switchFlags(cmd.Flags(), "muster", time.Hour)
	return a.migrationCommand(cmd, func(ctx context.Context, s *session, _ []string) error {
		to, err := etcd.Cluster(s.Client)
		if err := cmp.Or(err, checkSwitch(options)); err != nil {
			return err
		}
		from, err := s.ClusterFor(ctx, options.Timeout+time.Hour) // the hour is for cleaning up after a timeout
		if err != nil {
			return err
		}
		st, err := s.migration().Status(ctx) // Back reports a cluster that does not respond
		unfinished := []migrationstate.Phase{migration.Copying, migrationstate.Following, migrationstate.Finishing, migrationstate.Aborted}
		if err == nil && slices.Contains(unfinished, st.Phase) {
			return errors.New("the migration to muster is not finished, so etcd still has all data; `muster migrate abort` ends it")
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		ctx, cancel := context.WithTimeoutCause(ctx, options.Timeout, fmt.Errorf("timed out after %s", options.Timeout))
		defer cancel()
		var last string
		revision, err := migration.Back(ctx, from, to, *options, func(activity string) {
			if activity != last {
				last = activity
				printf(a.err, "%s\n", activity)
			}
		})
		if err != nil {
			return fmt.Errorf("the move to etcd is not finished: %w", err)
		}
		result := migration.Return{Revision: revision}
		ctx, cancel = s.Timeout(cmd.Context())
		defer cancel()
		if st.Phase != migration.None {
			if err := s.migration().NoteReturn(ctx, result); err != nil {
				printf(a.err, "warning: `muster migrate status` may not show this move: %v\n", err)
			}
		}
		return s.print(result, func(w io.Writer) {
			fmt.Fprintf(w, "etcd and muster hold the same data at revision %d; point the clients at etcd, and stop muster\n", revision)
		})
	})
}
