package clustercmd

import (
	"context"
	"fmt"
	"math"
	"os"
	"os/exec"
	"os/signal"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

// Lock returns the command `muster lock`.
func Lock(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lock NAME [-- COMMAND [ARGUMENT...]]",
		Short: "Wait for a lock, and hold it while a command runs or until interrupted",
		Long: `Wait for a lock, and hold it while COMMAND runs. The exit code is that of COMMAND. Without a
command, print the key of the lock, and hold it until interrupted.

COMMAND gets the variables ETCD_LOCK_KEY and ETCD_LOCK_REV, and an empty standard input.

No process of COMMAND outlives the lock. When COMMAND exits, its remaining processes get SIGTERM, and
then SIGKILL. If the lock can't be renewed, all get these signals shortly before it expires. If somebody
deletes the lock or kills muster, all get SIGKILL at once. After a lost lock, the exit code is 4.
A second process, lock-guard, ends them; don't kill it together with muster.`,
		Example: "  muster lock backup -- rsync -a /data/ /backup/",
		Args:    cmdline.Args(1, math.MaxInt),
	}
	ttl := config.TTL(cmd.Flags(), "ttl", 10, "seconds, or duration, after which the lock of a holder that has failed is released")
	return client.APICommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		name, command := args[0], args[1:]
		if name == "" {
			return cmdline.Usagef("the name of the lock is empty")
		}
		if len(command) > 0 {
			if _, err := exec.LookPath(command[0]); err != nil { // before the wait for the lock
				return err
			}
		}
		signals := p.Signals
		if signals == nil {
			signals = make(chan os.Signal, 2)
			notifyStop(signals)
			defer signal.Stop(signals)
		}
		l, err := acquireLock(ctx, s.Client, name, *ttl, signals)
		if err != nil {
			return err
		}
		defer func() {
			if err := l.Release(); err != nil {
				cmdline.Printf(p.Err, "warning: the lock may be held for up to %d s more: %v\n", *ttl, err)
			}
		}()
		s.Stream()
		if len(command) > 0 {
			s.Writer = p.Err // standard output belongs to the command that runs under the lock
			key, revision := "ETCD_LOCK_KEY="+string(l.Key.GetKey()), fmt.Sprint("ETCD_LOCK_REV=", l.Header.GetRevision())
			return l.Run(p, command, key, revision)
		}
		list := &keyList{Session: s, notes: p.Err, keysOnly: true}
		if err := list.add(&pb.RangeResponse{Header: l.Header, Kvs: []*mvccpb.KeyValue{l.Key}, Count: 1}, true); err != nil {
			return err
		}
		return l.Hold()
	})
}
