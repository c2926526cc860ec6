package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/service/migration"
)

func backCommand(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "back --to ENDPOINTS",
		Short: "Bring an etcd that was restored from a snapshot of muster up to date",
		Long: `Repeat muster's writes, at the same revisions, on an etcd that was restored from a
snapshot of muster. The command stops muster's writes, and returns when both sides hold
the same data. Then point the clients at etcd.

Nothing else may write to etcd, and no lease may expire there. So start this command before
etcd: it waits for etcd, and renews its leases. If it is interrupted, run it again.`,
	}
	etcd, options := client.NewEtcd(cmd.Flags(), "to"), switchFlags(cmd.Flags(), "muster", time.Hour)
	return migrationCommand(p, cmd, func(ctx context.Context, s *client.Session, _ []string) error {
		to, err := etcd.Cluster(s.Client)
		if err := cmp.Or(err, checkSwitch(options)); err != nil {
			return err
		}
		from, err := s.ClusterFor(ctx, options.Timeout+time.Hour) // the hour is for cleaning up after a timeout
		if err != nil {
			return err
		}
		st, err := migrationClient(s).Status(ctx) // Back reports a cluster that does not respond
		unfinished := []migrationstate.Phase{
			migration.Copying, migrationstate.Following, migrationstate.Finishing, migrationstate.Aborted,
		}
		if err == nil && slices.Contains(unfinished, st.Phase) {
			return errors.New("the migration to muster is not finished, so etcd still has all data; `muster migrate abort` ends it")
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
		defer stop()
		ctx, cancel := context.WithTimeoutCause(ctx, options.Timeout, fmt.Errorf("timed out after %s", options.Timeout))
		defer cancel()
		var last string
		revision, changed, err := migration.Back(ctx, from, to, *options, func(activity string) {
			if activity != last {
				last = activity
				cmdline.Printf(p.Err, "%s\n", activity)
			}
		})
		if err != nil {
			return fmt.Errorf("the move to etcd is not finished: %w", err)
		}
		result := migration.Return{Revision: revision}
		ctx, cancel = s.Timeout(cmd.Context())
		defer cancel()
		if st.Phase != migration.None {
			if err := migrationClient(s).NoteReturn(ctx, result); err != nil {
				cmdline.Printf(p.Err, "warning: `muster migrate status` may not show this move: %v\n", err)
			}
		}
		text := fmt.Sprintf("etcd and muster hold the same data at revision %d; point the clients at etcd, and stop muster", revision)
		s.AlreadySo(!changed, "%s", text)
		return s.Print(result, func(w io.Writer) { fmt.Fprintln(w, cmp.Or(s.Already, text)) })
	})
}
