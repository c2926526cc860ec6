package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// condition describes a simulated member. The zero value is a sound one.
type condition struct {
	keys, state    uint32 // its hashes
	lag, compacted int64
	bytes          int64
	down, released bool
	busy           bool // it pauses a hash for as long as it may
	hashTime       time.Duration
}

// unusedNode stands in for the methods of a node that the test never calls.
type unusedNode struct{ service.Node }

// monitored is a member with its store.
type monitored struct {
	unusedNode
	HashMonitor
	all []*monitored
	id  cluster.NodeID

	lock    sync.Mutex
	now     condition
	hashing time.Duration // in total
}

func (m *monitored) get() condition {
	m.lock.Lock()
	defer m.lock.Unlock()
	return m.now
}

func (m *monitored) set(c condition) {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.now = c
}

func (m *monitored) ReadIndex(context.Context) (uint64, error) {
	if c := m.get(); c.down || c.lag > 0 {
		return 0, context.DeadlineExceeded
	}
	return 1, nil
}

func (m *monitored) Status() *cluster.Status {
	return &cluster.Status{Self: cluster.Member{ID: m.id}, Leader: 1, Members: members(len(m.all))}
}

func (m *monitored) Ask(ctx context.Context, id cluster.NodeID, req []byte) ([]byte, error) {
	switch to := m.all[id-1]; {
	case to.get().down:
		<-ctx.Done()
		return nil, ctx.Err()
	case req[0] == service.HashRequest:
		return to.respondWithHash(ctx, m.id, req[1:])
	case to.get().released:
		return nil, errors.New("unknown request")
	default:
		return to.Respond(ctx, m.id, req[1:])
	}
}

func (m *monitored) HashKV(ctx context.Context, rev int64) (kv.KeysHash, error) {
	c := m.get()
	if rev > 100-c.lag {
		return kv.KeysHash{}, kv.ErrFutureRev
	}
	took := c.hashTime
	if c.busy {
		took += wait.PausesAllowed(ctx)
	}
	select {
	case <-time.After(took):
	case <-ctx.Done():
	}
	m.lock.Lock()
	defer m.lock.Unlock()
	m.hashing += c.hashTime
	return kv.KeysHash{Sum: c.keys, Revision: 100, Compacted: c.compacted}, nil
}

func (m *monitored) Revision() (current, compacted int64) { return 100, max(m.get().compacted, 0) }

func (m *monitored) HashState(context.Context) (uint32, uint64, error) {
	c := m.get()
	return c.state, uint64(200 - c.lag + c.compacted), nil
}

func startMonitors(t *testing.T, conditions ...condition) []*monitored {
	all := make([]*monitored, len(conditions))
	for i, c := range conditions {
		m := &monitored{all: all, id: cluster.NodeID(i + 1), now: c}
		m.HashMonitor.Node, m.Store, m.Guard, m.Log = m, m, compare.NewGuard(), slog.New(slog.DiscardHandler)
		m.Size = func() int64 { return m.get().bytes }
		all[i] = m
	}
	for _, m := range all {
		if !m.get().released {
			go m.Run(t.Context())
		}
	}
	return all
}

// wantReported checks which members each running Monitor reports half a minute from now.
func wantReported(t *testing.T, all []*monitored, want ...cluster.NodeID) {
	t.Helper()
	time.Sleep(30 * time.Second)
	for _, m := range all {
		var got []cluster.NodeID
		for _, r := range m.Why() {
			got = append(got, r.Peer)
		}
		if c := m.get(); !c.down && !c.released && !slices.Equal(got, want) {
			t.Errorf("member %d reports %v, want %v", m.id, got, want)
		}
	}
}

func TestMonitor(t *testing.T) {
	for name, c := range map[string]struct {
		members []condition
		want    []cluster.NodeID
	}{
		"equal":               {[]condition{{}, {}, {}}, nil},
		"behind":              {[]condition{{}, {}, {keys: 1, state: 1, lag: 5}}, nil},
		"compacted first":     {[]condition{{}, {}, {keys: 1, state: 1, compacted: 5}}, nil},
		"released":            {[]condition{{}, {}, {state: 1, released: true}}, nil},
		"other keys":          {[]condition{{}, {}, {keys: 1}}, []cluster.NodeID{3}},
		"one more revision":   {[]condition{{}, {state: 1}, {}}, []cluster.NodeID{2}},
		"leader differs":      {[]condition{{keys: 1}, {}, {}}, []cluster.NodeID{1}},
		"released leader":     {[]condition{{keys: 1, released: true}, {released: true}, {}}, []cluster.NodeID{1}},
		"no majority to tell": {[]condition{{down: true}, {}, {keys: 1}}, []cluster.NodeID{0}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { wantReported(t, startMonitors(t, c.members...), c.want...) })
		})
	}
}

func TestDifferenceEndsOnlyByComparison(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := startMonitors(t, condition{}, condition{}, condition{})
		wantReported(t, all)
		all[2].set(condition{keys: 1})
		wantReported(t, all, 3)
		all[2].set(condition{down: true})
		wantReported(t, all, 3)
		all[2].set(condition{})
		wantReported(t, all)
	})
}

func TestReturningMemberShowsWhichDiffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := startMonitors(t, condition{down: true}, condition{}, condition{keys: 1})
		wantReported(t, all, 0)
		all[0].set(condition{})
		wantReported(t, all, 3)
	})
}

// The cost grows neither with the size of the store nor with the number of members.
func TestMonitorCost(t *testing.T) {
	depth.Slow(t)
	for hashTime, want := range map[time.Duration]float64{100 * time.Millisecond: 0.1, time.Second: 0.1} {
		synctest.Test(t, func(t *testing.T) {
			m := startMonitors(t, slices.Repeat([]condition{{hashTime: hashTime}}, 5)...)[4]
			total := 40 * pauseAfter(hashTime)
			time.Sleep(total)
			m.lock.Lock()
			defer m.lock.Unlock()
			if share := 100 * m.hashing.Seconds() / total.Seconds(); share < 0.6*want || share > 1.2*want {
				t.Errorf("a hash takes %v: a member hashes for %.2f %% of the time, want about %v %%", hashTime, share, want)
			}
		})
	}
}

// The time that the hash of an empty store took says nothing about the full one.
func TestStoreThatHasGrownIsComparedLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := startMonitors(t, condition{}, condition{}, condition{})
		time.Sleep(time.Minute)
		for _, m := range all {
			m.set(condition{bytes: hashSpeed, keys: uint32(m.id / 3)})
		}
		time.Sleep(pauseAfter(time.Second) - 50*time.Second)
		wantReported(t, all)
		wantReported(t, all, 3)
	})
}

func TestMembersThatPauseAreComparedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := startMonitors(t, slices.Repeat([]condition{{hashTime: time.Second, busy: true}}, 3)...)
		began := time.Now()
		time.Sleep(time.Minute)
		synctest.Wait()
		for _, m := range all {
			m.lock.Lock()
			if took := m.Compared().Sub(began); took < 10*time.Second || m.hashing != time.Second {
				t.Errorf("member %d was compared after %v, and has hashed for %v", m.id, took, m.hashing)
			}
			m.lock.Unlock()
		}
	})
}

// Kubernetes compacts every five minutes, and a hash of a large store on a slow disk takes longer than that.
func TestLargeStoreIsComparedOnceDespiteCompactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := condition{bytes: 30 << 30, hashTime: 6 * time.Minute, compacted: -1, busy: true}
		all := startMonitors(t, c, c, c)
		began := time.Now()
		for c.compacted = 1; time.Since(began) < 3*time.Hour; c.compacted++ {
			time.Sleep(5 * time.Minute)
			for _, m := range all {
				m.set(c)
			}
		}
		for _, m := range all {
			m.lock.Lock()
			if took := m.Compared().Sub(began); took != stagger+c.hashTime+maxThrottle || m.hashing != c.hashTime {
				t.Errorf("member %d was compared after %v, and has hashed for %v", m.id, took, m.hashing)
			}
			m.lock.Unlock()
		}
	})
}

func TestCompareNowDoesNotWaitForPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := startMonitors(t, slices.Repeat([]condition{{hashTime: time.Second, busy: true}}, 3)...)[0]
		time.Sleep(stagger + 3*time.Second)
		began := time.Now()
		if err := m.CompareNow(t.Context()); err != nil || m.Compared().Sub(began) != 2*time.Second {
			t.Errorf("compared after %v, want the time of two hashes; error: %v", m.Compared().Sub(began), err)
		}
	})
}

func TestDifferenceIsConfirmedWithoutPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conditions := slices.Repeat([]condition{{hashTime: time.Second, busy: true}}, 3)
		conditions[2].keys = 1
		all := startMonitors(t, conditions...)
		time.Sleep(stagger + time.Duration(4+inBackground.throttle)*time.Second) // each round has two hashes in a row
		synctest.Wait()
		if !all[2].Guard.IsWrong(3) {
			t.Error("the difference is not confirmed yet")
		}
	})
}
