package budget

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

type testConn struct {
	closed context.Context //nolint:containedctx // ends with the connection
	close  func()
}

func newConn() *testConn {
	c := &testConn{}
	c.closed, c.close = context.WithCancel(context.Background())
	return c
}

func (c *testConn) Abort()                          { c.close() }
func (c *testConn) AfterClose(f func()) func() bool { return context.AfterFunc(c.closed, f) }
func (c *testConn) isClosed() bool                  { return c.closed.Err() != nil }

// rig is a budget of 64 MiB: 48 MiB for responses above 2 MiB, and 8 MiB for each other share.
type rig struct {
	*Budget
	t *testing.T

	mu  sync.Mutex
	log bytes.Buffer
}

func run(t *testing.T, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t}
		r.Budget = New(64*mib, slog.New(slog.NewTextHandler(r, nil)))
		defer r.Close()
		test(t, r)
	})
}

func (r *rig) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(b)
}

func (r *rig) logged() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.String()
}

func (r *rig) account(c *testConn) *Account { return r.Open(Request{Client: Client{Conn: c}}) }

// request is a call of Reserve, which may still be waiting.
type request struct {
	*Reservation
	err    error
	done   chan struct{}
	cancel func()
}

func (r *rig) reserve(a *Account, n int64) *request {
	ctx, cancel := context.WithCancel(r.t.Context())
	q := &request{done: make(chan struct{}), cancel: cancel}
	go func() {
		defer close(q.done)
		q.Reservation, q.err = a.Reserve(ctx, n)
	}()
	synctest.Wait()
	return q
}

func (r *rig) alone(n int64) *request { return r.reserve(r.account(newConn()), n) }

func (q *request) waits() bool {
	synctest.Wait()
	select {
	case <-q.done:
		return false
	default:
		return true
	}
}

func TestRequestThatFitsOvertakes(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		first, huge, later := r.alone(10*mib), r.alone(1000*mib), r.alone(10*mib)
		if first.waits() || !huge.waits() || later.waits() {
			t.Fatal("only the request that doesn't fit may wait")
		}
		queued := r.alone(30 * mib)
		if later.Release(); queued.waits() {
			t.Fatal("a waiter that fits now still waits")
		}
		first.Release()
		small, last := r.alone(3*mib), r.alone(10*mib)
		if small.waits() || !last.waits() {
			t.Fatal("only an idle share may be used while the huge request waits for its overtakers")
		}
		queued.Release()
		if huge.waits() || !last.waits() {
			t.Fatal("a request above the limit must run, and alone in its share")
		}
		huge.Resize(38 * mib)
		if last.waits() {
			t.Fatal("the bytes that were sent are not given back")
		}
	})
}

func TestOvertakersDoNotStarveLargeRequest(t *testing.T) {
	for _, size := range []int64{mib, 3 * mib, 10 * mib} {
		run(t, func(t *testing.T, r *rig) {
			conn := newConn() // overtakers on the same connection must not cost it the turn
			held := []*request{r.alone(size), r.alone(10 * mib)}
			huge := r.reserve(r.account(conn), 47*mib)
			for i := 0; huge.waits(); i++ {
				if i == 10 {
					t.Fatalf("requests of %d bytes starve a large one", size)
				}
				held = append(held, r.reserve(r.account(conn), size), r.alone(size))
				if !held[0].waits() {
					held[0].Release()
					held = held[1:]
				}
			}
		})
	}
}

func TestMediumRequestsAndWatchesPassLargeOnes(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.alone(48 * mib)
		r.alone(48 * mib)
		for _, kind := range []Kind{Unary, Watch} {
			for i := range 5 {
				if waits := r.reserve(r.Open(Request{Kind: kind}), 2*mib).waits(); waits != (i == 4) {
					t.Errorf("kind %d, request %d: waits is %v", kind, i, waits)
				}
			}
		}
	})
}

func TestMediumRequestsBorrowWithoutStarvingALargeOne(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		var held []*request
		for range 28 {
			held = append(held, r.alone(2*mib))
		}
		if held[27].waits() {
			t.Fatal("the share of large responses is not used")
		}
		medium, later, large := r.alone(2*mib), r.alone(2*mib), r.alone(4*mib)
		held[27].Release()
		if medium.waits() {
			t.Error("a medium request waits although there is room")
		}
		held[26].Release()
		held[25].Release()
		if !later.waits() && large.waits() {
			t.Error("a medium request has taken the room that a large one waits for")
		}
		if large.waits() {
			t.Error("the large request still waits")
		}
	})
}

func TestConnectionsTakeTurns(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		busy := r.account(newConn())
		q := []*request{r.reserve(busy, 48*mib), r.reserve(busy, 48*mib), r.reserve(busy, 48*mib), r.alone(48 * mib)}
		for _, i := range []int{0, 1, 3, 2} {
			if q[i].waits() {
				t.Fatalf("request %d does not get its turn", i)
			}
			q[i].Release()
		}
	})
}

func TestWaitEndsWithContextOrBudget(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.alone(40 * mib)
		first, second, third := r.alone(40*mib), r.alone(4*mib), r.alone(40*mib) // the second doesn't wait
		first.cancel()
		if first.waits() || !errors.Is(first.err, context.Canceled) || second.waits() {
			t.Errorf("the canceled request got %v, and must make way for the next", first.err)
		}
		r.Close()
		if third.waits() || !errors.Is(third.err, ErrClosed) {
			t.Errorf("after Close: %v", third.err)
		}
		if st := r.Stats(); st.Used != 44*mib || st.Requests != 0 || st.Waits != 2 {
			t.Errorf("got %+v", st)
		}
	})
}

func TestOptionalReservationsLeaveRoom(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		a := r.Open(Request{Kind: Watch})
		held := a.TryReserve(mib)
		if held == nil || !held.TryGrow(4*mib) || held.TryGrow(5*mib) || a.TryReserve(mib) != nil {
			t.Error("optional reservations must fill exactly half of the share")
		}
	})
}

func TestUnmeasuredRequestsFitIntoTheUnusedPart(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.alone(20 * mib)
		if !r.StartUnmeasured(44*mib) || r.StartUnmeasured(1) || r.alone(20*mib).waits() {
			t.Error("they must fill exactly the unused part, and delay nobody")
		}
		if r.EndUnmeasured(44 * mib); !r.StartUnmeasured(24 * mib) {
			t.Error("requests that have ended still count")
		}
	})
}

func TestClientMustReadWhileOthersWait(t *testing.T) {
	for _, c := range []struct {
		name   string
		bytes  int // read in each pause
		pause  time.Duration
		waiter int64
		closed bool
	}{
		{"stopped", 0, time.Second, 48 * mib, true},
		{"stopped, but nobody waits", 0, time.Second, mib, false},
		{"trickling", 1 << 10, time.Second, 48 * mib, true},
		{"slow", 40 << 10, time.Second, 48 * mib, false},
		{"in bursts", mib, 10 * time.Second, 48 * mib, false},
		{"stopped after a burst", 40 * mib, time.Minute, 48 * mib, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			run(t, func(t *testing.T, r *rig) {
				conn := newConn()
				held := r.reserve(r.account(conn), 48*mib)
				waiter := r.alone(c.waiter)
				time.Sleep(time.Minute) // reading the store does not count against the client
				held.StartSending()
				for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(c.pause) {
					held.Sent(c.bytes)
				}
				logged := strings.Contains(r.logged(), "closed the connection")
				if conn.isClosed() != c.closed || logged != c.closed || c.closed && waiter.waits() {
					t.Errorf("closed: %v, logged: %v, the other request waits: %v", conn.isClosed(), logged, waiter.waits())
				}
			})
		})
	}
}

func TestStreamGetsNoMoreUntilItIsRead(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		a := r.account(newConn())
		first := r.reserve(a, mib)
		first.StartSending()
		second := r.reserve(a, mib)
		if time.Sleep(time.Minute); !second.waits() || r.Stats().Aborted != 0 {
			t.Fatalf("before the first message is sent: %+v", r.Stats())
		}
		if first.Release(); second.waits() {
			t.Error("the stream still waits")
		}
	})
}

func TestClosedConnectionReleasesItsResponses(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		conn := newConn()
		held := r.reserve(r.account(conn), 48*mib)
		held.StartSending()
		conn.close()
		synctest.Wait()
		held.Resize(mib) // the transport may still free some chunks
		held.Release()
		if used := r.Stats().Used; used != 0 {
			t.Errorf("%d bytes are in use", used)
		}
	})
}

func TestLogNamesTheLargestHolder(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.reserve(r.Open(Request{Client: Client{Addr: "192.0.2.1:1"}, User: "ann", Prefix: "/a/"}), 5*mib)
		for port := range 3 {
			client := Client{Addr: fmt.Sprint("192.0.2.2:", port)}
			r.reserve(r.Open(Request{Client: client, User: "bob\nlevel=ERROR", Prefix: "/b/"}), 3*mib)
		}
		r.reserve(r.Open(Request{User: "waiter"}), 200*mib)
		r.reserve(r.Open(Request{User: "overtaker"}), 20*mib)
		if addr, bytes := r.Holder(); !strings.HasPrefix(addr, "192.0.2.2:") || bytes != 9*mib {
			t.Errorf("the holder is %s with %d bytes", addr, bytes)
		}
		time.Sleep(25 * time.Second)
		got := r.logged()
		if strings.Count(got, "\n") != 3 || !strings.Contains(got, `user="bob\nlevel=ERROR" addr=192.0.2.2:`) ||
			!strings.Contains(got, "prefix=/b/ responses=3 bytes=9437184 waiting=1") {
			t.Errorf("logged:\n%s", got)
		}
	})
}

func TestFitFollowsAGrowingResult(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		size, builds := int64(mib), 0
		held, err := Fit(t.Context(), func() *Account { return r.account(newConn()) }, func(int64) (int64, error) {
			builds++
			size += size / 4
			return size, nil
		})
		if used := r.Stats().Used; err != nil || held == nil || used < size || builds > 3 {
			t.Errorf("%d bytes reserved for %d after %d attempts: %v", used, size, builds, err)
		}
		held, err = Fit(t.Context(), nil, func(int64) (int64, error) { return Small, nil })
		if held != nil || err != nil {
			t.Errorf("a small result: %v, %v", held, err)
		}
	})
}

// TestRandomRequestsStayWithinTheLimit also checks that each of them ends.
func TestRandomRequestsStayWithinTheLimit(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		conns := []*testConn{newConn(), newConn(), newConn()}
		var wg sync.WaitGroup
		for seed := range uint64(100) {
			wg.Go(func() {
				rnd := rand.New(rand.NewPCG(seed, 0))
				for range 20 {
					a := r.Open(Request{Client: Client{Conn: conns[rnd.IntN(3)]}, Kind: Kind(rnd.IntN(3))})
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(rnd.IntN(100))*time.Millisecond)
					if held, err := a.Reserve(ctx, 1+rnd.Int64N(48*mib>>rnd.IntN(8))); err == nil {
						if used := r.Stats().Used; used > 64*mib {
							t.Errorf("%d bytes are in use", used)
						}
						time.Sleep(time.Duration(rnd.IntN(10)) * time.Millisecond)
						held.Release()
					}
					cancel()
				}
			})
		}
		wg.Wait()
		if st := r.Stats(); st.Used != 0 || st.Requests != 0 || st.Waits == 0 || len(r.held) != 0 {
			t.Errorf("at the end: %+v", st)
		}
	})
}

func TestSlotsAreSharedByTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, flood, other := NewSlots(1), Client{Conn: newConn()}, Client{Conn: newConn()}
		var order []int
		var wg sync.WaitGroup
		for i, c := range []Client{flood, flood, flood, flood, other} {
			wg.Go(func() {
				_ = s.Run(t.Context(), c, func() { order = append(order, i); time.Sleep(time.Second) })
			})
			synctest.Wait()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second/2)
		defer cancel()
		if err := s.Run(ctx, other, func() { t.Error("work runs after its deadline") }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		wg.Wait()
		if !slices.Equal(order, []int{0, 1, 4, 2, 3}) || s.free != 1 {
			t.Errorf("order %v, %d free slots", order, s.free)
		}
	})
}
