package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/service/migration"
)

func migrationClient(s *client.Session) migration.Client {
	return migration.Client{Admin: &s.Client.Client}
}

// Migrate returns the command `muster migrate`.
func Migrate(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "migrate --from ENDPOINTS",
		Short: "Move the data of a running etcd to a new cluster, with the same revisions",
		Long: `Make a new, empty cluster follow a running etcd. The cluster copies a snapshot and then
every change, at the same revision. It serves reads and refuses writes until you run
` + "`muster migrate finish`" + `. The leader does the work, so you may interrupt this command.

--cacert, --cert, --key, --user and --password apply to both clusters; the user needs the
role root. If one of the clusters has no TLS, write http:// before its addresses. The members
store the credentials for etcd in encrypted form. Repeat the command to replace them.

If etcd uses TLS, let its clients keep their certificates: besides the cluster token, give each
member --tls-cert and --tls-key from etcd's authority, and etcd's --trusted-ca-file as --tls-ca.

` + cmdline.WhichCommand,
	}
	etcd := client.NewEtcd(cmd.Flags(), "from")
	noWait := cmd.Flags().Bool("no-wait", false, "return at once, instead of when the snapshot is copied")
	cmd.AddCommand(statusCommand(p), finishCommand(p), abortCommand(p), backCommand(p))
	return migrationCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		source, err := etcd.Cluster(s.Client)
		if err != nil {
			return err
		}
		if (source.Key != "" || source.Password != "") && slices.ContainsFunc(s.Endpoints, client.IsPlainRemote) {
			fmt.Fprintln(p.Err, "warning: the credentials for etcd are sent to muster without TLS")
		}
		copied := func(st migration.Status) bool { return *noWait || st.Phase != migration.Copying }
		st, err := changeMigration(ctx, p, s, migrationChange{
			send: func(ctx context.Context, before migration.Status) error {
				return startMigration(ctx, s, before, source)
			},
			done: copied,
			hint: "The cluster goes on copying, and etcd is unchanged. Check with `muster migrate status`,\n" +
				"or give up with `muster migrate abort`.",
		})
		if err := printMigration(s, st, err); err != nil {
			return err
		}
		if st.Phase == migrationstate.Aborted || st.Difference != "" {
			return errors.New(cmp.Or(st.Difference, "another command has aborted the migration"))
		}
		return nil
	})
}

// startMigration asks the cluster to follow source. Stored credentials can't be read back, so a request that replaces them
// counts as a change.
func startMigration(ctx context.Context, s *client.Session, before migration.Status, source migrationstate.Cluster) error {
	err := migrationClient(s).Start(ctx, source)
	if !slices.Equal(before.From, source.Endpoints) {
		return err
	}
	if before.Phase == migrationstate.Finished && before.Problem == "" && client.Refused(err, admin.CodeRefused) {
		s.AlreadySo(true, "the migration from this etcd is finished already")
		return nil
	}
	follows := before.Phase == migration.Copying || before.Phase == migrationstate.Following
	s.AlreadySo(err == nil && follows && source.CA == "" && !source.HasSecrets(), "the cluster follows this etcd already")
	return err
}

// migrationCommand is like client.ServerCommand, but the certificate flags may be meant only for etcd.
func migrationCommand(p *cmdline.Process, cmd *cobra.Command, run client.SessionFunc) *cobra.Command {
	c := client.New(cmd.Flags(), p.Network)
	c.WithEtcd = true
	return client.CommandWith(p, c, cmd, client.NeedsServer(run))
}

// switchFlags registers the flags that control the final switchover of a migration. source
// names the old cluster in the help text, and timeout is the default of --wait.
func switchFlags(flags *pflag.FlagSet, source string, timeout time.Duration) *migrationstate.Switch {
	o := &migrationstate.Switch{}
	flags.BoolVar(&o.StopWrites, "stop-writes", true,
		"make "+source+" refuse all writes, by raising its alarm CORRUPT; false: wait until they end, and lose later ones")
	config.DurationVar(flags, &o.Quiet, "quiet-period", migration.DefaultQuiet,
		"with --stop-writes=false: time without a write after which the writes count as ended")
	config.DurationVar(flags, &o.Timeout, "wait", timeout, "how long to try before giving up")
	return o
}

func checkSwitch(o *migrationstate.Switch) error {
	if o.Quiet <= 0 || o.Timeout <= 0 {
		return cmdline.Usagef("--quiet-period and --wait must be greater than zero")
	}
	return nil
}

func finishCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "finish",
		Short: "Stop etcd's writes, compare both sides, and open muster for writes",
		Long: `Stop etcd's writes, copy the remaining time of all leases, check that
both sides hold the same data, and open muster for writes. Then point the clients at
muster, and stop etcd.

An alarm makes etcd refuse all writes of keys from then on. With --stop-writes=false, stop
the clients first: a later write to etcd does not reach muster. In both cases etcd still
renews leases, so move the clients within --lease-grace.

Before 3.5.36, etcd lets anybody change its users while it has an alarm. If such an etcd has
authentication enabled, you must choose: give --stop-writes or --stop-writes=false.

If etcd uses TLS, the command first checks that etcd's clients could connect to each member
with the certificates and the authority that they have.

If the migration can't be finished within --wait, etcd takes writes again and muster keeps
following. Until then the leader continues, even if you interrupt this command.`,
	}
	options := switchFlags(cmd.Flags(), "etcd", migration.DefaultTimeout)
	config.DurationVar(cmd.Flags(), &options.LeaseGrace, "lease-grace", migration.DefaultLeaseGrace,
		"time after the switch in which no lease expires, so that clients can move")
	skipClientCheck := cmd.Flags().Bool("skip-client-check", false,
		"switch even if etcd's clients can't connect to muster with their present TLS settings")
	return migrationCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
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
		request := migration.FinishOptions{Switch: *options, SkipClientCheck: *skipClientCheck}
		if cmd.Flags().Changed("stop-writes") {
			request.StopWrites = &options.StopWrites
		}
		finish := func(ctx context.Context, before migration.Status) error {
			s.AlreadySo(before.Phase == migrationstate.Finished, "the migration is finished already")
			return migrationClient(s).Finish(ctx, request)
		}
		st, err := changeMigration(ctx, p, s, migrationChange{send: finish, done: settled, deadline: deadline, hint: hint})
		return cmp.Or(printMigration(s, st, err), finishError(st))
	})
}

const disarmHint = "etcd may refuse writes until muster's leader resumes them. If muster stays down and no client\n" +
	"has written to it, resume them yourself: run `etcdctl alarm disarm` against etcd."

// finishError returns an error unless the migration status shows that clients can move from etcd to muster.
func finishError(st migration.Status) error {
	switch {
	case st.Phase == migration.MovedBack, st.Phase == migration.Stopped:
		return errors.New("a later migration has moved the data to another cluster; a new migration needs a new cluster")
	case st.Difference != "":
		return errors.New(st.Difference)
	case st.Phase != migrationstate.Finished:
		return fmt.Errorf("the migration is not finished: %s",
			cmp.Or(st.Failure, "another command has aborted or restarted it"))
	}
	return nil
}

func abortCommand(p *cmdline.Process) *cobra.Command {
	return migrationCommand(p, &cobra.Command{
		Use:   "abort",
		Short: "Stop following etcd",
		Long: `Stop following etcd, and let etcd take writes again if the migration has stopped them.
muster keeps its copy and stays read-only. ` + "`muster migrate --from`" + ` continues from there.
To use the members for something else, start them with empty data directories.`,
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		hint := "Check with `muster migrate status`.\n" + disarmHint
		abort := func(ctx context.Context, before migration.Status) error {
			s.AlreadySo(before.Phase == migrationstate.Aborted, "the migration is aborted already")
			return migrationClient(s).Abort(ctx)
		}
		st, err := changeMigration(ctx, p, s, migrationChange{send: abort, done: settled, hint: hint})
		return printMigration(s, st, err)
	})
}

// settled reports whether the switchover from etcd to muster is over, so that a command can stop waiting. An abandoned
// switchover is over only after an attempt to re-enable writes on etcd, successful or not.
func settled(st migration.Status) bool {
	if st.Phase == migrationstate.Finished {
		return st.Activity == "" // the leader may be comparing again
	}
	return st.Phase != migrationstate.Finishing && (!st.Stopped || st.Problem != "")
}

// migrationChange describes how to request a change to a migration, and how to wait for it to take effect.
type migrationChange struct {
	send     func(ctx context.Context, before migration.Status) error
	done     func(migration.Status) bool
	deadline time.Time // after which the cluster gives up; zero: never
	hint     string    // the state that the command leaves if it stops waiting
}

// changeMigration sends a request, and then prints the progress until c.done returns true. It gives up on a signal, or
// soon after the deadline. Without a deadline, it gives up after a minute in which no member responds or the leader
// reports only errors.
func changeMigration(
	ctx context.Context, p *cmdline.Process, s *client.Session, c migrationChange,
) (migration.Status, error) {
	waiting, stop := signal.NotifyContext(context.WithoutCancel(ctx), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	unknown := func(err error) (migration.Status, error) {
		return migration.Status{}, &cmdline.ExitError{Err: cmp.Or(context.Cause(waiting), err), Code: cmdline.ExitUnknown, Hint: c.hint}
	}
	endpoints := slices.Clone(s.Endpoints)
	// Reading the status contacts etcd, which may be down. Without a status, the request counts as a change.
	ctx, cancel := context.WithTimeout(waiting, min(s.RequestTimeout()/2, 3*time.Second))
	defer cancel()
	before, _ := migration.Client{Admin: s.Reader()}.Status(ctx)
	ctx, cancel = s.Timeout(waiting)
	defer cancel()
	if err := c.send(ctx, before); waiting.Err() != nil || cmdline.ExitCodeOf(err) == cmdline.ExitUnknown {
		return unknown(err)
	} else if err != nil {
		return migration.Status{}, err
	}
	progress := p.NewProgress()
	for working := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		st, err := s.WithTimeout(waiting, migrationClient(s).Status)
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
