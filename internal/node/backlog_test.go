package node

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/wait"
)

// model is a backlog in front of a log that applies all its commands as one batch.
type model struct {
	backlog
	sync       time.Duration // for each batch
	perCommand atomic.Int64  // nanoseconds
	proposals  chan chan struct{}
	batch      atomic.Int64 // the size of the latest batch
	took       atomic.Int64 // nanoseconds for the latest batch
	running    sync.WaitGroup
}

// newModel returns a model that has measured a few commands. It runs until the test ends.
func newModel(t *testing.T, sync, perCommand time.Duration) *model {
	m := &model{sync: sync, proposals: make(chan chan struct{}, 100_000)}
	m.perCommand.Store(int64(perCommand))
	m.live, m.callbacks = live.New(live.Config{}), &callbacks{ended: t.Context()}
	m.callbacks.alarm.Store(&alarm{})
	go func() {
		for done := range m.proposals {
			time.Sleep(time.Microsecond) // until all callers that can run have proposed
			m.apply(done)
		}
	}()
	t.Cleanup(func() {
		m.running.Wait()
		close(m.proposals)
	})
	for range 3 {
		_ = m.propose(context.Background(), nil, 0) // it has no deadline
	}
	return m
}

func (m *model) apply(first chan struct{}) {
	batch := []chan struct{}{first}
	for len(m.proposals) > 0 {
		batch = append(batch, <-m.proposals)
	}
	took := m.sync + time.Duration(int64(len(batch))*m.perCommand.Load())
	m.batch.Store(int64(len(batch)))
	m.took.Store(int64(took))
	time.Sleep(took)
	m.mu.Lock()
	m.window.Committed(len(batch), 0, 1)
	m.window.Synced(0, m.sync)
	m.mu.Unlock()
	for _, done := range batch {
		close(done)
	}
}

func (m *model) propose(ctx context.Context, r *fair.Request, size int) error {
	var share fair.Share
	err := m.admit(ctx, r, 1, size, &share)
	if err == nil {
		done := make(chan struct{})
		m.proposals <- done
		<-done
		m.release(r, share, nil)
	}
	return err
}

// keepInFlight keeps n commands of the host in flight until ctx ends. An empty host stands for the member itself.
func (m *model) keepInFlight(ctx context.Context, from host, n, size int) {
	for range n {
		m.running.Go(func() {
			for ctx.Err() == nil {
				_ = m.propose(context.Background(), from.request(), size) // it has no deadline
			}
		})
	}
}

// host is a client with one flow.
type host string

func (h host) Flow() fair.Flow { return fair.Flow{Host: string(h)} }
func (host) Yield()            {}

func (h host) request() *fair.Request {
	if h == "" {
		return nil
	}
	return &fair.Request{Handler: h}
}

// checkTimeInLog checks that the longest batch of the next moments takes about the time want.
func (m *model) checkTimeInLog(t *testing.T, want time.Duration) {
	t.Helper()
	var longest time.Duration
	for range 20 {
		time.Sleep(want / 10)
		longest = max(longest, time.Duration(m.took.Load()))
	}
	if longest < want*2/3 || longest > want*3/2 {
		t.Errorf("commands spend %v in the log, want about %v", longest, want)
	}
}

// Writes may spend 0.5 s in the log under a normal load, 30 ms in a flood, and 8 ms if a client with few
// requests is active during the flood. The expected times below also include the syncs of the log.
func TestTimeInTheLogFollowsTheLoad(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		sync, perCommand time.Duration
		from             host
		inFlight, size   int
		modest           bool
		want             time.Duration
	}{
		"a program":                            {0, ms, "", 2500, 0, false, 500 * ms},
		"a program on a slow disk":             {100 * ms, ms, "", 2500, 0, false, 900 * ms},
		"less than a flood":                    {0, ms / 10, "a", 550, 0, false, 55 * ms},
		"less than a flood of bytes":           {0, 2 * ms, "a", 35, 30_000, false, 70 * ms},
		"a delay that the costs don't explain": {0, ms / 2, "a", 2000, 0, false, 500 * ms},
		"a flood":                              {0, ms / 10, "a", 2000, 0, false, 30 * ms},
		"a flood of bytes":                     {0, ms, "a", 100, 30_000, false, 35 * ms},
		"a flood on a slow disk":               {10 * ms, ms / 10, "a", 4000, 0, false, 110 * ms},
		"a modest client":                      {0, ms / 10, "a", 2000, 0, true, 8 * ms},
		"a modest client on a slow disk":       {5 * ms, ms / 10, "a", 4000, 0, true, 28 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newModel(t, tt.sync, tt.perCommand)
				m.keepInFlight(t.Context(), tt.from, tt.inFlight, tt.size)
				if tt.modest {
					m.keepInFlight(t.Context(), "b", 1, 0)
				}
				time.Sleep(time.Second + 4*tt.want)
				m.checkTimeInLog(t, tt.want)
			})
		})
	}
}

func TestBatchesAreSmallOnlyWhileAModestClientIsActive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newModel(t, 0, time.Microsecond)
		m.perCommand.Store(int64(15 * time.Millisecond))
		m.keepInFlight(t.Context(), "a", 15, 1<<20)
		time.Sleep(time.Second)
		_ = m.propose(context.Background(), host("b").request(), 0) // it has no deadline
		if !m.sharing.Load() {
			t.Error("a client with one request beside a dozen waiting ones is not modest")
		}
		if time.Sleep(2 * time.Second); m.sharing.Load() {
			t.Error("the client still counts after two seconds")
		}
	})
}

// One cheap command says little about the speed, so it must not open the window for a whole burst.
func TestWindowGrowsInSteps(t *testing.T) {
	for name, tt := range map[string]struct {
		from   host
		modest bool
		want   int64
	}{
		"a program":       {"", false, 32},
		"a flood":         {"a", false, 32},
		"a modest client": {"a", true, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newModel(t, 0, 20*time.Microsecond)
				const size = 200_000                           // too large for the spare room
				_ = m.propose(context.Background(), nil, size) // it has no deadline
				m.perCommand.Store(int64(time.Millisecond))
				if tt.modest {
					m.modestAt = time.Now()
				}
				m.keepInFlight(t.Context(), tt.from, 200, size)
				time.Sleep(time.Millisecond)
				if got := m.batch.Load(); got != tt.want {
					t.Errorf("the first batch has %d commands, want %d", got, tt.want)
				}
			})
		})
	}
}

// A command gets ErrOverloaded only after it has waited for minWait. With a shorter deadline, it times out instead.
func TestOnlyAWaitShowsAnOverload(t *testing.T) {
	for timeout, want := range map[time.Duration]error{
		10 * time.Millisecond: context.DeadlineExceeded,
		40 * time.Millisecond: live.ErrOverloaded,
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newModel(t, 0, time.Millisecond)
			m.live.Publish(&member.View{})
			m.queued.Store(1)
			m.keepInFlight(t.Context(), "", 2000, 0)
			time.Sleep(time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if err := m.propose(ctx, nil, 0); !errors.Is(err, want) {
				t.Errorf("with a timeout of %v: %v, want %v", timeout, err, want)
			}
		})
	}
}

// TestTargetFitsTheTimeoutDuringOverload checks that an overloaded member aims to apply a command within half of the
// caller's timeout, even if each command is slow. A command that times out in the log has an unknown outcome.
func TestTargetFitsTheTimeoutDuringOverload(t *testing.T) {
	const base = 60 * time.Millisecond // the latency of a single command
	now := time.Now()
	b := backlog{refusedAt: now}
	b.window.Synced(0, base)
	b.window.Synced(0, base) // a single slow sync doesn't count
	for timeout, want := range map[time.Duration]int{
		100 * time.Millisecond: 1, // no command is faster than the base time
		300 * time.Millisecond: 1,
		500 * time.Millisecond: 3,
		5 * time.Second:        usualTarget.Bases,
		wait.NoTimeout:         usualTarget.Bases,
	} {
		if got := b.target(nil, timeout, now).Bases; got != want {
			t.Errorf("timeout %v: the target has %d base times, want %d", timeout, got, want)
		}
	}
}
