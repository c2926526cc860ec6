package etcdapi

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/wait"
)

func TestDecide(t *testing.T) {
	const put, get, watch = pb.KV_Put_FullMethodName, pb.KV_Range_FullMethodName, pb.Watch_Watch_FullMethodName
	const renew, remove = pb.Lease_LeaseKeepAlive_FullMethodName, pb.Cluster_MemberRemove_FullMethodName
	const status, timeout = pb.Maintenance_Status_FullMethodName, 7 * time.Second
	full := errors.New("the disk is full")
	redirects := func(m *memberState) { m.Redirect = full }
	starting := func(m *memberState) { m.Starting, m.caughtUp = true, false }
	electing := func(m *memberState) { m.hasLeader, m.knowsLeader, m.electing = false, false, true }
	for _, tt := range []struct {
		name, method string
		change       func(*memberState)
		needsLeader  bool
		waited       time.Duration
		want         decision
	}{
		{name: "healthy", method: put, change: func(*memberState) {}},
		{name: "an administrator's change", method: remove, change: func(*memberState) {}, want: decision{catchUp: true}},

		{name: "redirecting", method: put, change: redirects, want: decision{err: redirectError{full}}},
		{name: "redirecting", method: watch, change: redirects, want: decision{err: redirectError{full}}},
		{name: "redirecting", method: renew, change: redirects},
		{name: "redirecting", method: status, change: redirects},
		{name: "filling", method: put, change: func(m *memberState) { m.Filling = true }, want: decision{wait: time.Second / 2}},
		{name: "filling", method: put, change: func(m *memberState) { m.Filling = true }, waited: time.Second},
		{
			name: "joining", method: renew, change: func(m *memberState) { m.hasData, m.joining = false, true },
			want: decision{err: redirectError{errJoining}},
		},

		{name: "starting", method: put, change: starting, waited: time.Second, want: decision{wait: 3 * time.Second}},
		{name: "starting", method: put, change: starting, waited: 4 * time.Second, want: decision{catchUp: true}},
		{name: "starting", method: status, change: starting},
		{name: "starting", method: watch, change: starting, needsLeader: true, want: decision{wait: timeout, err: rpctypes.ErrGRPCTimeout}},

		{name: "electing", method: get, change: electing},
		{name: "electing", method: get, change: electing, needsLeader: true, want: decision{wait: timeout, err: rpctypes.ErrGRPCNoLeader}},
		{
			name: "stalled", method: get, change: func(m *memberState) { m.hasLeader = false }, needsLeader: true,
			want: decision{err: rpctypes.ErrGRPCNoLeader},
		},
		{name: "stalled", method: renew, change: func(m *memberState) { m.hasLeader = false }, needsLeader: true},
		{
			name: "disconnected", method: put, change: func(m *memberState) { m.disconnected = true }, needsLeader: true,
			want: decision{wait: 3 * time.Second},
		},

		{name: "root password", method: get, change: func(m *memberState) { m.authPending = true }, want: decision{wait: timeout, err: errAuthPending}},
		{name: "root password", method: renew, change: func(m *memberState) { m.authPending = true }},
		{name: "restored", method: get, change: func(m *memberState) { m.jumpDue = true }, waited: timeout, want: decision{err: kv.ErrJumpDue}},
		{name: "restored", method: status, change: func(m *memberState) { m.jumpDue = true }, want: decision{wait: leaderWait}},
		{name: "migrating", method: get, change: func(m *memberState) { m.migrating = true }, want: decision{err: kv.ErrMigrationIncomplete}},
		{name: "migrating", method: status, change: func(m *memberState) { m.migrating = true }},
	} {
		bubble.Run(t, func(t *testing.T) {
			s := newServer(Config{Node: &fakeNode{status: cluster.Status{ClusterID: cluster.ClusterID{7: 9}, Applied: 1}}})
			m := memberState{inCluster: true, hasData: true, hasLocalState: true, caughtUp: true, hasLeader: true, knowsLeader: true}
			tt.change(&m)
			a := s.newAdmission(t.Context(), unaryCall, tt.method, nil)
			if tt.method == watch || tt.method == renew {
				a.kind = streamCall
			}
			a.needsLeader = tt.needsLeader
			if got := s.decide(&m, a); got != (decision{checkCaller: true}) {
				t.Errorf("%s, %s: an unchecked caller gets %+v", tt.name, tt.method, got)
			}
			a.callerChecked = true
			time.Sleep(tt.waited)
			if got := s.decide(&m, a); got != tt.want {
				t.Errorf("%s, %s after %v: got %+v, want %+v", tt.name, tt.method, tt.waited, got, tt.want)
			}
		})
	}
}

// countingMember counts how often it is asked for its obstacles.
type countingMember struct {
	fakeMember
	asked atomic.Int64
}

func (m *countingMember) Obstacles() Obstacles {
	m.asked.Add(1)
	return Obstacles{AllSeedsRespond: true, RedirectChanged: context.Background()}
}

func TestWaitingCallsShareOneCheckOfTheMember(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		member := new(countingMember)
		r := newRig(t, func(c *Config) { c.Member, c.Node.(*fakeNode).status = member, cluster.Status{} })
		const calls, waiting = 300, 10 * time.Second
		keys := pb.NewKVClient(r.conn(t))
		var clients sync.WaitGroup
		for range calls {
			clients.Go(func() {
				if _, err := keys.Put(t.Context(), &pb.PutRequest{Key: []byte("k")}); !isUnavailable(err) {
					t.Errorf("got %v, want %v", err, muster.ErrNotMember)
				}
			})
		}
		time.Sleep(time.Second)
		before := member.asked.Load()
		time.Sleep(waiting)
		if got, most := member.asked.Load()-before, int64(waiting/wait.PollInterval)+1; got > most {
			t.Errorf("the member's state was read %d times, want at most %d", got, most)
		}
		r.api.EndStreams()
		clients.Wait()
	})
}
