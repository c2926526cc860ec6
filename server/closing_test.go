package server

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/statemachine"
)

// slowToClose is a store whose Close blocks, as a flush on a failing disk may. If the node has stopped by itself,
// the server's ports stay open meanwhile.
type slowToClose struct {
	*kv.Store
	closed  chan<- struct{} // closed when the store no longer has a database
	release <-chan struct{} // Close returns when this channel is closed
}

func (s slowToClose) Close() error {
	err := s.Store.Close()
	close(s.closed)
	<-s.release
	return err
}

// removeWithSlowClose restarts n3 with a [slowToClose] store, and removes it from the cluster. It returns n3's
// server while the store's Close is blocked. change edits the configuration of n3, and may be nil.
func (c *virtualCluster) removeWithSlowClose(change func(*muster.Config)) *Server {
	ctx, closed := c.t.Context(), make(chan struct{})
	c.wrapStore = func(s statemachine.Machine) statemachine.Machine {
		return slowToClose{s.(*kv.Store), closed, ctx.Done()}
	}
	c.stop("n3")
	s := c.start("n3", change)
	c.must(nil, s.Ready(ctx))
	time.Sleep(2 * time.Second) // until the services have read the store
	c.must(nil, c.servers["n1"].RemoveBelowFloor(ctx, s.Status().Self.ID))
	<-closed
	return s
}

// A closed store returns no alarms, revision 0 and size 0. The server must not pass these values on to clients, or log
// that the alarms were cleared.
func TestClosedStoreIsNotReportedAsEmpty(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := newVirtualCluster(t)
		maintenance := func(host string) pb.MaintenanceClient { return pb.NewMaintenanceClient(c.dial(caller{}, host)) }
		alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 7}
		c.must(maintenance("n1").Alarm(t.Context(), alarm))
		log, err := os.Create(filepath.Join(c.dir, "log"))
		c.must(nil, err)
		defer log.Close()
		c.removeWithSlowClose(func(n *muster.Config) { n.Logger = slog.New(slog.NewTextHandler(log, nil)) })
		time.Sleep(2 * time.Second)

		if st, err := maintenance("n3").Status(t.Context(), &pb.StatusRequest{}); !errors.Is(err, rpctypes.ErrGRPCStopped) {
			t.Errorf("the status is %v; error: %v", st, err)
		}
		logged, err := os.ReadFile(log.Name())
		c.must(nil, err)
		if text := string(logged); !strings.Contains(text, "alarm_raised") || strings.Contains(text, "alarm_cleared") {
			t.Errorf("the log should have only the raised alarm:\n%s", text)
		}
	})
}
