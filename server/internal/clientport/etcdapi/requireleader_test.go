package etcdapi

import (
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"
)

// A watch that requires a leader waits on a member that was just started and knows none yet. An error would end it.
func TestWatchBeforeThereIsALeader(t *testing.T) {
	member := new(fakeMember)
	member.starting.Store(true)
	r := newRig(t, func(c *Config) { c.ElectionTimeout, c.Member = time.Hour, member })
	r.node.loseLeader()
	r.api.caughtUp.Store(false)
	r.api.firstLeaderDue = sync.OnceValue(func() time.Time { // the watch has begun to wait
		r.node.lost.Store(false)
		member.starting.Store(false)
		return time.Now().Add(time.Hour)
	})
	c := r.client(t)
	w := c.Watch(clientv3.WithRequireLeader(testContext(t)), "k", clientv3.WithCreatedNotify())
	if resp := <-w; !resp.Created || resp.Err() != nil {
		t.Fatalf("first of the watch: %+v, %v", resp, resp.Err())
	}
	r.put(t, "k", "1")
	if resp := <-w; len(resp.Events) != 1 {
		t.Errorf("then: %+v, %v", resp, resp.Err())
	}
}

// If a member has a leader but doesn't catch up within the request timeout, the client gets an error with which
// it tries another member. "no leader" would end its watch.
func TestNoLeaderInTime(t *testing.T) {
	member := new(fakeMember)
	member.starting.Store(true)
	r := newRig(t, func(c *Config) { c.RequestTimeout, c.Member = time.Millisecond, member })
	stream, err := pb.NewWatchClient(r.conn(t)).Watch(clientv3.WithRequireLeader(testContext(t)))
	if err == nil {
		_, err = stream.Recv()
	}
	if status.Convert(err).Message() != status.Convert(rpctypes.ErrGRPCTimeout).Message() {
		t.Errorf("ended with %v, want %v", err, rpctypes.ErrGRPCTimeout)
	}
}
