package space

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/server/internal/service"
)

const diskBytes = 64 << 20

// voterOfThree is a voter whose two peers respond only when the test lets them.
type voterOfThree struct {
	service.Node
	free     atomic.Int64  // bytes
	response string        // of both peers
	respond  chan struct{} // closed to let the peers respond
}

func (n *voterOfThree) Status() *cluster.Status {
	st := &cluster.Status{Self: cluster.Member{ID: 1, Role: cluster.Voter}}
	for id := range cluster.NodeID(3) {
		st.Members = append(st.Members, cluster.MemberStatus{Member: cluster.Member{ID: id + 1, Role: cluster.Voter}})
	}
	return st
}

func (n *voterOfThree) Ask(context.Context, cluster.NodeID, []byte) ([]byte, error) {
	<-n.respond
	return []byte(n.response), nil
}

func (n *voterOfThree) DiskSpace() (free, total int64, err error) {
	return n.free.Load(), diskBytes, nil
}

func (*voterOfThree) Glance() cluster.Glance             { return cluster.Glance{Self: 1} }
func (*voterOfThree) TakeSnapshot(context.Context) error { return nil }
func (*voterOfThree) Why() []event.Reason                { return nil }

// A check of the disk space can take seconds. If puts were admitted meanwhile, based on the previous measurement, they
// would use up the reserved space.
func TestPutsWaitWhileAShortageIsChecked(t *testing.T) {
	for response, want := range map[string]bool{hasRoom: true, isShort: false} {
		synctest.Test(t, func(t *testing.T) {
			store := kv.New(kv.Options{FS: vfs.NewMem()})
			if _, err := store.Open("/"); err != nil {
				t.Fatal(err)
			}
			defer store.Close()
			node := &voterOfThree{response: response, respond: make(chan struct{})}
			node.free.Store(diskBytes)
			r := NewReserve(&service.Member{
				Node:            node,
				Store:           store,
				FS:              crashfs.New(),
				RequestTimeout:  time.Minute,
				ElectionTimeout: time.Second,
			}, node)
			r.held.Store(new(r.measure().ballastTarget()))
			go r.checks.Loop(t.Context())
			r.Check(t.Context())

			node.free.Store(0) // another program fills the disk
			time.Sleep(2 * checkInterval)
			admitted := make(chan bool, 1)
			go func() {
				ok, err := r.Admit(t.Context(), 1000)
				if err != nil {
					t.Error(err)
				}
				admitted <- ok
			}()
			if synctest.Wait(); len(admitted) > 0 {
				t.Error("Admit returned before the other voters responded")
			}
			close(node.respond)
			if got := <-admitted; got != want {
				t.Errorf("the other voters respond %q: Admit returns %t, want %t", response, got, want)
			}
		})
	}
}
