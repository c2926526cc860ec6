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
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/migration"
	"github.com/musterhq/muster/internal/migration/record"
)

const migrationPath = "/v1/migration"

func (a *app) migrateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "migrate --from ENDPOINTS",
		Short: "Move the data of a running etcd to a new cluster, with the same revisions",
		Long: `Make a new, empty cluster follow a running etcd. The cluster copies a snapshot and then
every change, at the same revision. It serves reads and refuses writes until you run
` + "`muster migrate finish`" + `. The leader does the work, so you may interrupt this command.

--cacert, --cert, --key, --user and --password apply to both clusters; the user needs the
role root. If muster uses TLS, write https:// before --endpoint. The members store the
credentials for etcd in their data directories. Repeat the command to replace them.`,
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
		st, err := a.changeMigration(ctx, s, "", source, func(st migration.Status) bool { return *noWait || st.Phase != migration.Copying })
		if err != nil {
			return err
		}
		return s.printMigration(st)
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
	return a.commandWith(c, cmd, run)
}

func (a *app) migrateStatusCommand() *cobra.Command {
	return a.migrationCommand(&cobra.Command{
		Use: "status", Short: "Show how far the cluster is behind etcd, and whether both agree", Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		var st migration.Status
		if err := s.Get(ctx, migrationPath, &st); err != nil {
			return err
		}
		return s.printMigration(st)
	})
}

// switchFlags registers the flags that control the final switchover of a migration. source
// names the old cluster in the help text, and timeout is the default of --wait.
func switchFlags(flags *pflag.FlagSet, source string, timeout time.Duration) *record.Switch {
	o := &record.Switch{}
	flags.BoolVar(&o.StopWrites, "stop-writes", false, "make "+source+" refuse all writes, by raising its alarm CORRUPT, instead of waiting until they end")
	flags.DurationVar(&o.Quiet, "quiet-period", migration.DefaultQuiet, "time without a write after which the writes count as ended")
	flags.DurationVar(&o.Timeout, "wait", timeout, "how long to try before giving up")
	return o
}

func checkSwitch(o *record.Switch) error {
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

If the migration can't be finished, etcd takes writes again and muster keeps following.
The leader continues if you interrupt this command.`,
		Args: noArgs,
	}
	options := switchFlags(cmd.Flags(), "etcd", migration.DefaultTimeout)
	cmd.Flags().DurationVar(&options.LeaseGrace, "lease-grace", migration.DefaultLeaseGrace, "time after the switch in which no lease expires, so that clients can move")
	return a.migrationCommand(cmd, func(ctx context.Context, s *session, _ []string) error {
		if err := checkSwitch(options); err != nil {
			return err
		}
		st, err := a.changeMigration(ctx, s, "/finish", options, settled)
		if err == nil {
			err = s.printMigration(st)
		}
		if err == nil && st.Phase != record.Finished {
			err = fmt.Errorf("the migration is not finished: %s", cmp.Or(st.Failure, "another command has aborted or restarted it"))
		}
		return err
	})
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
		st, err := a.changeMigration(ctx, s, "/abort", nil, settled)
		if err != nil {
			return err
		}
		return s.printMigration(st)
	})
}

// settled reports whether a command can stop waiting for a migration's switchover: either
// etcd or muster accepts writes, or a problem prevents etcd's writes from being re-enabled.
func settled(st migration.Status) bool {
	return st.Phase == record.Finished || st.Phase != record.Finishing && (!st.Stopped || st.Problem != "")
}

// changeMigration sends a request, and then prints the progress until done returns true.
// It gives up after a minute in which no member responds or the leader only fails.
func (a *app) changeMigration(ctx context.Context, s *session, path string, body any, done func(migration.Status) bool) (migration.Status, error) {
	endpoints := slices.Clone(s.Endpoints)
	if err := s.Post(ctx, migrationPath+path, body, new(any)); err != nil {
		return migration.Status{}, err
	}
	progress := a.newProgress()
	for working := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		var st migration.Status
		ctx, cancel := s.Timeout(context.WithoutCancel(ctx))
		err := s.Get(ctx, migrationPath, &st)
		cancel()
		switch {
		case err != nil:
			endpoints = append(endpoints[1:], endpoints[0])
			s.Endpoints, st.Problem = endpoints, err.Error()
		case done(st):
			return st, nil
		case st.Problem == "" || st.Phase == record.Finishing:
			working = time.Now()
		}
		if time.Since(working) > time.Minute {
			return st, &exit.Error{Err: errors.New(st.Problem), Code: exit.Unknown, Hint: "The cluster keeps trying. Check with `muster migrate status`."}
		}
		progress("%s", cmp.Or(st.Problem, st.Activity, string(st.Phase)))
	}
}

func (s *session) printMigration(st migration.Status) error {
	return s.print(st, func(w io.Writer) {
		line := func(show bool, name, format string, args ...any) {
			if show {
				fmt.Fprintf(w, "%-12s %s\n", name, fmt.Sprintf(format, args...))
			}
		}
		line(true, "phase", "%s: %s", st.Phase, map[record.Phase]string{
			migration.None:    "`muster migrate --from ENDPOINTS` starts a migration",
			migration.Copying: "muster refuses reads and writes until it has the whole snapshot",
			record.Following:  "muster serves reads; `muster migrate finish` opens it for writes",
			record.Finishing:  "muster takes writes as soon as it has etcd's last revision",
			record.Finished:   "muster takes writes; point the clients at it and stop etcd now, before leases expire",
			record.Aborted:    "muster is read-only; `muster migrate --from ENDPOINTS` continues",
		}[st.Phase])
		if st.Phase == migration.None {
			return
		}
		line(true, "from", "%s", strings.Join(st.From, ","))
		line(true, "revision", "%d", st.Revision)
		line(st.SourceRevision > 0, "behind", "%d revisions", st.Behind)
		line(st.SourceRevision > 0, "rate", "%d revisions/s", st.Rate)
		line(st.Agrees, "agrees", "yes, compared at revision %d", st.Compared)
		line(st.Difference != "", "agrees", "no: %s", st.Difference)
		line(!st.Agrees && st.Difference == "", "agrees", "not compared yet")
		line(st.Stopped && st.Phase != record.Finishing, "etcd", "refuses writes (alarm CORRUPT) until `etcdctl alarm disarm`")
		line(!st.Stopped && st.Phase == record.Finished, "etcd", "still takes writes, which no longer reach muster")
		line(st.Activity != "", "activity", "%s", st.Activity)
		line(st.Problem != "", "problem", "%s", st.Problem)
		line(st.Failure != "", "last finish", "%s", st.Failure)
	})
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
	return a.migrationCommand(cmd, func(_ context.Context, s *session, _ []string) error {
		from, fromErr := s.Cluster()
		to, toErr := etcd.Cluster(s.Client)
		if err := cmp.Or(fromErr, toErr, checkSwitch(options)); err != nil {
			return err
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		ctx, cancel := context.WithTimeout(ctx, options.Timeout)
		defer cancel()
		var last string
		revision, err := migration.Back(ctx, from, to, *options, func(activity string) {
			if activity != last {
				last = activity
				fmt.Fprintln(a.err, activity)
			}
		})
		if err != nil {
			return fmt.Errorf("the move to etcd is not finished: %w", err)
		}
		return s.print(map[string]any{"revision": revision}, func(w io.Writer) {
			fmt.Fprintf(w, "etcd and muster hold the same data at revision %d; point the clients at etcd, and stop muster\n", revision)
		})
	})
}
