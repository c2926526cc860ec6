package descriptors

import (
	"context"
	"errors"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// testConn is a connection that records whether the pool has closed it.
type testConn struct {
	*Slot
	closed atomic.Bool
}

func (c *testConn) Close() error {
	c.closed.Store(true)
	return nil
}

func (c *testConn) request() {
	c.BeginRequest()
	c.EndRequest()
}

// newPool returns a pool with one member.
func newPool(limit int) *Pool {
	p := New(func() int { return limit })
	p.Join()
	return p
}

// admit admits n connections, and calls use for each.
func admit(t *testing.T, p *Pool, kind Kind, n int, use func(*testConn)) (conns []*testConn) {
	t.Helper()
	for range n {
		c := new(testConn)
		var err error
		if c.Slot, err = p.Admit(t.Context(), kind, c); err != nil {
			t.Fatal(err)
		}
		use(c)
		conns = append(conns, c)
	}
	return conns
}

func silent(*testConn) {}

func countOpen(conns []*testConn) int {
	return len(slices.DeleteFunc(slices.Clone(conns), func(c *testConn) bool { return c.closed.Load() }))
}

// TestShares checks the table in docs/operate/deployment/sizing.md.
func TestShares(t *testing.T) {
	for limit, want := range map[int][3]int{256: {112, 96, 16}, 1024: {688, 602, 64}, 65536: {63440, 63184, 516}} {
		p := newPool(limit)
		room := p.room(Client)
		if got := [3]int{room, room - spare(room), p.room(Stranger)}; got != want {
			t.Errorf("limit %d: got %v, want %v", limit, got, want)
		}
		leave := p.Join()
		if p.room(Client) > room-forMember {
			t.Errorf("limit %d: a second member has no reserve", limit)
		}
		if leave(); p.room(Client) != room {
			t.Errorf("limit %d: the reserve of a stopped member is still kept", limit)
		}
	}
}

func TestEarlierClientsKeepTheirConnections(t *testing.T) {
	for name, c := range map[string]struct {
		use  func(*testConn)
		most time.Duration // for the whole flood
	}{
		"silent":           {silent, time.Second},
		"one request":      {(*testConn).request, time.Second},
		"endless requests": {func(c *testConn) { c.BeginRequest() }, 6 * time.Second},
		"streams, or a request": {func(c *testConn) {
			if c.BeginStream() != nil {
				c.request()
			}
		}, 2 * time.Second},
		"streams": {func(c *testConn) { c.BeginStream() }, 2 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPool(1024)
				earlier := admit(t, p, Client, 40, (*testConn).request)
				time.Sleep(time.Hour)
				began := time.Now()
				flood := admit(t, p, Client, 1100, c.use)
				if took := time.Since(began); took > c.most {
					t.Errorf("the last connection has waited for %v", took)
				}
				if open := countOpen(earlier); open != len(earlier) {
					t.Errorf("only %d earlier connections are open", open)
				}
				if s, open := p.Shortage(), countOpen(flood)+len(earlier); open != s.Room || !s.Clients {
					t.Errorf("%d connections are open: %+v", open, s)
				}
				for _, c := range flood {
					c.Release()
				}
				time.Sleep(reportTime)
				if s := p.Shortage(); s.Clients || p.streaming != 0 {
					t.Errorf("after the flood: %+v, %d streaming", s, p.streaming)
				}
			})
		})
	}
}

func TestProbeIsNotClosedDuringItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(256)
		admit(t, p, Client, 200, (*testConn).request)
		probe := admit(t, p, Client, 1, func(c *testConn) { c.BeginRequest() })
		admit(t, p, Client, 5000, (*testConn).request)
		if countOpen(probe) != 1 {
			t.Error("the probe was closed")
		}
	})
}

func TestConnectionWithAStreamMayOpenMore(t *testing.T) {
	p := newPool(256)
	conns := admit(t, p, Client, 100, func(c *testConn) { c.BeginStream() })
	if conns[0].BeginStream() != nil || conns[99].BeginStream() == nil {
		t.Fatal("only the last connection must be refused")
	}
	conns[1].EndStream()
	if err := conns[99].BeginStream(); err != nil {
		t.Error(err)
	}
}

func TestStrangersAndClientsDontDisplaceEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool(256)
		clients, strangers := admit(t, p, Client, 112, silent), admit(t, p, Stranger, 1100, silent)
		if countOpen(clients) != 112 || countOpen(strangers) != 16 || !p.Shortage().Strangers {
			t.Errorf("%d clients and %d strangers are connected", countOpen(clients), countOpen(strangers))
		}
	})
}

func TestAdmitEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := newPool(256), new(testConn)
		admit(t, p, Stranger, 16, silent)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := p.Admit(ctx, Stranger, c); err == nil || !c.closed.Load() {
			t.Errorf("got %v; the connection is closed: %v", err, c.closed.Load())
		}
	})
}

func TestOpenWaitsForADescriptorWhileAMemberRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		defer func(real *Pool) { Process = real }(Process)
		Process = New(func() int { return 1024 })
		leave := Process.Join()
		watchers := admit(t, Process, Client, 100, func(c *testConn) { c.BeginStream() })
		full := &os.PathError{Op: "open", Err: syscall.EMFILE}
		err := Retry(func() error {
			if countOpen(watchers) > 60 {
				return full
			}
			return nil
		})
		if s := Process.Shortage(); err != nil || !s.Exhausted || s.Room > 60 || countOpen(watchers) < 60-relief {
			t.Errorf("got %v with %d connections: %+v", err, countOpen(watchers), s)
		}
		time.AfterFunc(time.Minute, leave)
		if err := Retry(func() error { return full }); !errors.Is(err, syscall.EMFILE) || countOpen(watchers) != minRoom {
			t.Errorf("got %v with %d connections", err, countOpen(watchers))
		}
	})
}
