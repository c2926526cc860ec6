package lessor

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/statemachine"
)

// fakeNode applies proposals to a store without delay.
type fakeNode struct {
	service.Node // nil; the test calls only the methods below

	mu     sync.Mutex
	store  *kv.Store
	index  uint64
	glance cluster.Glance
	onRead func() // while a quorum is asked
	onAsk  func(ctx context.Context, question []byte) ([]byte, error)
	slow   time.Duration

	commitTime time.Duration // of Commit

	onGlance func() // once, after the next Glance
	reads    int

	endTerm func() // ends the keeper's work as the leader, and waits for it
}

// elect makes the member the leader of a term, as muster.Node.Lead would.
func (n *fakeNode) elect(t *testing.T, k *Keeper, term uint64) {
	n.stand(1, term)
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	group.Go(func() { k.lead(ctx, term) })
	n.endTerm = func() { cancel(); group.Wait() }
	synctest.Wait() // until the keeper has taken the leases over
}

func (n *fakeNode) Status() *cluster.Status { return &cluster.Status{} }

// stand sets the leader and the term.
func (n *fakeNode) stand(leader cluster.NodeID, term uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.glance.Leader, n.glance.Term = leader, term
}

func (n *fakeNode) rounds() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.reads
}

func (n *fakeNode) Propose(_ context.Context, cmd []byte) (statemachine.Result, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index++
	res, err := n.store.Apply(n.index, []statemachine.Entry{{Index: n.index, Command: cmd, Wanted: true}})
	if err != nil {
		return nil, err
	}
	return res[0], nil
}

func (n *fakeNode) ReadIndex(context.Context) (uint64, error) {
	time.Sleep(n.slow)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.reads++
	if n.onRead != nil {
		n.onRead()
	}
	return n.index, nil
}

func (n *fakeNode) Commit(ctx context.Context, cmds ...[]byte) (index uint64, err error) {
	time.Sleep(n.commitTime)
	for i := 0; i < len(cmds) && err == nil; i++ {
		_, err = n.Propose(ctx, cmds[i])
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.index, err
}

func (n *fakeNode) ReadAhead(ctx context.Context) (uint64, error) { return n.ReadIndex(ctx) }

func (n *fakeNode) Glance() cluster.Glance {
	n.mu.Lock()
	defer n.mu.Unlock()
	g := n.glance
	if n.onGlance != nil {
		n.onGlance()
		n.onGlance = nil
	}
	return g
}

func (n *fakeNode) Ask(ctx context.Context, _ cluster.NodeID, question []byte) ([]byte, error) {
	if n.onAsk != nil {
		return n.onAsk(ctx, question)
	}
	return nil, errors.New("unreachable")
}

// alone runs a test with the keeper of a member that leads in term 3. There is a lease
// 7 with 60 s.
func alone(t *testing.T, tell func(t *testing.T, n *fakeNode, k *Keeper)) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		if err := disk.MkdirAll("kv", 0o755); err != nil {
			t.Fatal(err)
		}
		n := &fakeNode{store: kv.New(kv.Options{FS: disk, CacheBytes: 1 << 20}), glance: cluster.Glance{Self: 1, Leader: 1, Term: 3}}
		if _, err := n.store.Open("kv"); err != nil {
			t.Fatal(err)
		}
		k := NewKeeper(Config{Node: n, Store: n.store, RequestTimeout: 7 * time.Second, Logger: slog.New(slog.DiscardHandler)})
		n.elect(t, k, 3)
		cmd, err := kv.Encode(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.Propose(t.Context(), cmd); err != nil {
			t.Fatal(err)
		}
		tell(t, n, k)
		n.endTerm()
		k.close()
		if err := n.store.Close(); err != nil {
			t.Error(err)
		}
	})
}

// TestDeposedWhileAsked: if the member is no longer the leader when the read index
// returns, the quorum has confirmed another leader.
func TestDeposedWhileAsked(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, k *Keeper) {
		if got, err := k.Renew(t.Context(), []int64{7, 8}); err != nil || got[0] != 60 || got[1] != 0 {
			t.Fatalf("renewed: %v, %v", got, err)
		}
		time.Sleep(DefaultGrace) // that was confirmed a while ago
		n.mu.Lock()
		n.onRead = func() { n.glance.Leader, n.glance.Term = 2, 4 }
		n.mu.Unlock()
		if got, err := k.Renew(t.Context(), []int64{7}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("renewed by a member that follows: %v, %v", got, err)
		}
		if _, err := k.answer(t.Context(), 2, appendInt([]byte{renewRequest}, 7)); !errors.Is(err, errNotLeader) {
			t.Errorf("answered by a member that follows: %v", err)
		}
	})
}

// TestLeadsAgain: a member that leads again in a later term takes the leases over
// again, and gives them their whole TTL.
func TestLeadsAgain(t *testing.T) {
	alone(t, func(t *testing.T, n *fakeNode, k *Keeper) {
		time.Sleep(50 * time.Second)
		n.endTerm()
		n.elect(t, k, 5)
		if left, granted, ok, err := k.Left(t.Context(), 7); left < 59 || granted != 60 || !ok || err != nil {
			t.Errorf("%d of %d s are left, %v, %v", left, granted, ok, err)
		}
		if cmd, err := kv.EncodeLeaseExpiry(3, 7); err != nil {
			t.Fatal(err)
		} else if res, err := n.Propose(t.Context(), cmd); err != nil || !errors.Is(res.(kv.Reply).Err, kv.ErrLeaseTerm) {
			t.Errorf("what was decided in the term before: %v, %v", res, err)
		}
	})
}

// TestQuestions: invalid requests are answered with an error.
func TestQuestions(t *testing.T) {
	alone(t, func(t *testing.T, _ *fakeNode, k *Keeper) {
		synctest.Wait()
		for _, bad := range [][]byte{nil, {renewRequest}, {renewRequest, 1, 2}, appendInt([]byte{'?'}, 7)} {
			if a, err := k.answer(t.Context(), 2, bad); !errors.Is(err, errInvalidRequest) {
				t.Errorf("%x: %x, %v", bad, a, err)
			}
		}
		a, err := k.answer(t.Context(), 2, appendInt(appendInt([]byte{renewRequest}, 7), 8))
		if want := appendInt(append(appendInt([]byte{byte(Found)}, 60), byte(NotFound)), 0); err != nil || string(a) != string(want) {
			t.Errorf("%x, %v; want %x", a, err, want)
		}
	})
}
