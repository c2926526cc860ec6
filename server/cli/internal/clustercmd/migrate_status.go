package clustercmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/migration"
)

// printMigration prints the status that a request has returned, or returns its error.
func printMigration(s *client.Session, st migration.Status, err error) error {
	if err != nil {
		return err
	}
	return s.Print(st, func(w io.Writer) {
		line := func(show bool, name, format string, args ...any) {
			if show {
				cmdline.Printf(w, "%-12s %s\n", name, fmt.Sprintf(format, args...))
			}
		}
		if s.Already != "" {
			fmt.Fprintln(w, s.Already)
		}
		line(true, "phase", "%s: %s", st.Phase, describePhase(st))
		if st.Phase == migration.None || st.Phase == migration.Stopped {
			return
		}
		follows, etcd := st.SourceRevision > 0 && st.Phase != migrationstate.Finished, describeEtcdWrites(st)
		line(st.Phase != migration.MovedBack, "from", "%s", strings.Join(st.From, ","))
		line(true, "revision", "%d", st.Revision)
		line(follows, "behind", "%d revisions", st.Behind)
		line(follows, "rate", "%d revisions/s", st.Rate)
		line(true, "agrees", "%s", describeAgreement(st))
		line(etcd != "", "etcd", "%s", etcd)
		for _, difference := range st.Settings {
			setting, text, _ := strings.Cut(difference, ": ")
			line(true, setting, "%s", text)
		}
		line(!st.Deadline.IsZero(), "lapses at", "%s", st.Deadline.Local().Format("15:04:05 MST"))
		line(st.Activity != "", "activity", "%s", st.Activity)
		line(st.Problem != "", "problem", "%s", st.Problem)
		line(st.Failure != "", "last finish", "%s", st.Failure)
	})
}

// describePhase says what muster does in the migration's phase, and what to do next.
func describePhase(st migration.Status) string {
	switch finished := st.Phase == migrationstate.Finished; {
	case finished && st.Difference != "":
		return "muster takes writes, but etcd has changed too; keep etcd's data, and check whether a client still writes there"
	case finished && !st.Verified:
		return "muster takes writes"
	case st.Difference != "":
		return "this copy can't be used; start all members with empty data directories, and migrate again"
	case st.Phase == migration.MovedBack && st.ReadOnly:
		return "the data was moved back to etcd; muster refuses writes until you run `muster alarm disarm`"
	}
	return map[migrationstate.Phase]string{
		migration.None:           "`muster migrate --from ENDPOINTS` starts a migration",
		migration.Copying:        "muster refuses reads and writes until it has the whole snapshot",
		migrationstate.Following: "muster serves reads; `muster migrate finish` opens it for writes",
		migrationstate.Finishing: "muster takes writes as soon as it has etcd's last revision",
		migrationstate.Finished:  "muster takes writes; point the clients at it and stop etcd now, before leases expire",
		migrationstate.Aborted:   "muster is read-only; `muster migrate --from ENDPOINTS` continues",
		migration.MovedBack:      "the data was moved back to etcd; muster still accepts writes, which don't reach etcd",
		migration.Stopped: "a move to another cluster has stopped muster's writes; if `muster migrate back` was killed, " +
			"run it again, or run `muster alarm disarm` to stay with muster",
	}[st.Phase]
}

func describeAgreement(st migration.Status) string {
	switch {
	case st.Agrees:
		return fmt.Sprintf("yes, compared at revision %d", st.Compared)
	case st.Difference != "":
		return "no: " + st.Difference
	case st.Changed:
		return fmt.Sprintf("until the switch, compared at revision %d; muster has changed since", st.Compared)
	case st.Compared > 0:
		return fmt.Sprintf("not known now; last compared at revision %d", st.Compared)
	}
	return "not compared yet"
}

// describeEtcdWrites says whether etcd takes writes, or returns "" if that needs no attention.
func describeEtcdWrites(st migration.Status) string {
	switch {
	case st.Alarm == nil && st.Stopped:
		return "may refuse writes (alarm CORRUPT) until you run `etcdctl alarm disarm` against etcd"
	case st.Alarm != nil && *st.Alarm:
		return "refuses writes (alarm CORRUPT) until you run `etcdctl alarm disarm` against etcd"
	case st.Alarm != nil && st.Phase == migrationstate.Finished:
		return "still takes writes, which no longer reach muster"
	}
	return ""
}

func statusCommand(p *cmdline.Process) *cobra.Command {
	return migrationCommand(p, &cobra.Command{
		Use: "status", Short: "Show how far the cluster is behind etcd, and whether both agree",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		st, err := migrationClient(s).Status(ctx)
		return printMigration(s, st, err)
	})
}
