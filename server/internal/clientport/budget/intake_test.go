package budget

import (
	"context"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// serve passes a request of n bytes through in. It takes the time receiving to arrive, and serving to finish. serve
// returns the time for which it has waited.
func serve(ctx context.Context, in *Intake, conn Conn, n int64, receiving, serving time.Duration) (time.Duration, error) {
	var r Inbound
	r.Begin(in, conn, 0)
	defer r.End()
	began := time.Now()
	received, err := r.Reserve(ctx, Client{Conn: conn}.Flow("", nil), n)
	waited := time.Since(began)
	if err == nil {
		time.Sleep(receiving)
		received(n)
		time.Sleep(serving)
	}
	return waited, err
}

func checkEmpty(t *testing.T, in *Intake) {
	t.Helper()
	if in.large.free != in.largeBytes || in.total != 0 || len(in.conns) > 0 {
		t.Errorf("%d of %d bytes are free, and %d connections hold %d", in.large.free, in.largeBytes, len(in.conns), in.total)
	}
}

func TestLargeRequestsWaitInOrderAndConnectionsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, flood := NewIntake(400, math.MaxInt64), newConn()
		waits := make([]time.Duration, 40)
		var wg sync.WaitGroup
		for i := range waits {
			wg.Go(func() { waits[i], _ = serve(t.Context(), in, flood, 100, 0, time.Second) })
			synctest.Wait()
		}
		if waited, _ := serve(t.Context(), in, newConn(), 100, 0, 0); waited > time.Second {
			t.Errorf("another connection has waited %v", waited)
		}
		if wg.Wait(); !slices.IsSorted(waits) || waits[39] != 9*time.Second {
			t.Errorf("the requests have waited %v, want four to begin each second", waits)
		}
		checkEmpty(t, in)
	})
}

func TestSlowSendersDoNotStopOthers(t *testing.T) {
	for conns, want := range map[int]time.Duration{1: 0, connParts: maxReceiveTime} {
		synctest.Test(t, func(t *testing.T) {
			in := NewIntake(400, math.MaxInt64)
			ctx, cancel := context.WithCancel(t.Context())
			var wg sync.WaitGroup
			for range conns {
				conn := newConn()
				for range 10 {
					wg.Go(func() { serve(ctx, in, conn, 100, time.Hour, 0) })
				}
			}
			synctest.Wait()
			if waited, _ := serve(ctx, in, newConn(), 100, 0, 0); waited != want {
				t.Errorf("beside %d slow connections, a request has waited %v, want %v", conns, waited, want)
			}
			cancel()
			wg.Wait()
			checkEmpty(t, in)
		})
	}
}

// meteredConn is a connection that receives data at a fixed rate.
type meteredConn struct {
	Conn
	opened    time.Time
	perSecond float64
}

func (c meteredConn) Received() int64 { return int64(time.Since(c.opened).Seconds() * c.perSecond) }

// A proxy may send nothing more until a request that waits is read. A slow link must not get more requests at once.
func TestIdleConnectionMayReceiveMoreRequests(t *testing.T) {
	for perSecond, want := range map[float64]time.Duration{0: 2 * maxReceiveTime, 100: 2 * maxReceiveTime, 64 << 10: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			in, conn := NewIntake(400, math.MaxInt64), meteredConn{newConn(), time.Now(), perSecond}
			var wg sync.WaitGroup
			wg.Go(func() { serve(t.Context(), in, conn, 100, time.Minute, 0) })
			synctest.Wait()
			if waited, _ := serve(t.Context(), in, conn, 100, 0, 0); waited != want {
				t.Errorf("at %v bytes per second, the second request has waited %v, want %v", perSecond, waited, want)
			}
			wg.Wait()
			checkEmpty(t, in)
		})
	}
}

func TestRequestAboveTheMemoryIsServedAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := NewIntake(400, math.MaxInt64)
		go serve(t.Context(), in, newConn(), 1000, 0, time.Minute)
		synctest.Wait()
		if waited, err := serve(t.Context(), in, newConn(), 1000, 0, 0); waited != time.Minute || err != nil {
			t.Errorf("waited %v: %v", waited, err)
		}
		checkEmpty(t, in)
	})
}

func TestOnlyHeavyConnectionsAreRefused(t *testing.T) {
	in, flood, modest := NewIntake(400, 100*callBytes), newConn(), newConn()
	for i := range 110 {
		var r Inbound
		ok := r.Begin(in, flood, 0)
		if ok != (i < 100) {
			t.Errorf("request %d: admitted is %t", i, ok)
		}
		if !ok {
			r.End()
		}
	}
	for i := range 10 {
		if !new(Inbound).Begin(in, modest, 0) {
			t.Errorf("request %d of another connection is refused", i)
		}
	}
}

func TestSlowSendersDoNotExhaustTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := NewIntake(4<<20, 32<<20)
		waits := make([]time.Duration, 100)
		var wg sync.WaitGroup
		for i := range waits {
			wg.Go(func() { waits[i], _ = serve(t.Context(), in, newConn(), 1<<20, time.Minute, 0) })
		}
		wg.Wait()
		if atOnce := slices.DeleteFunc(waits, func(d time.Duration) bool { return d >= time.Minute }); len(atOnce) != 4+16 {
			t.Errorf("%d requests of 1 MiB were received at once", len(atOnce))
		}
		if checkEmpty(t, in); !in.slow.TryAcquire(16 << 20) {
			t.Error("slow requests still hold memory")
		}
	})
}
