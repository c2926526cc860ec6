package sharedport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/network/transport"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// must returns v, and panics if the setup of a test has failed.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func open(t *testing.T, network muster.Network, addr string) *Port {
	p := must(ListenOn(network, addr))
	t.Cleanup(func() { p.Close() })
	return p
}

func openInMemory(t *testing.T) *Port { return open(t, transport.NewMemory().Node("a"), "a:1") }

// serve runs a group that sends its name on each connection.
func serve(p *Port, group string) net.Listener {
	l := must(p.Network(group).Listen(p.Addr()))
	go func() {
		for {
			c, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				io.WriteString(c, group)
				c.Close()
			}
		}
	}()
	return l
}

// reach checks that a connection to a group of p arrives at the listener from serve.
func reach(t *testing.T, p *Port, group string) {
	t.Helper()
	c, err := p.Network(group).Dial(t.Context(), p.Addr())
	if err != nil {
		t.Errorf("dial group %q: %v", group, err)
		return
	}
	defer c.Close()
	if got, err := io.ReadAll(c); string(got) != group || err != nil {
		t.Errorf("dialled group %q, reached %q, %v", group, got, err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want one with %q", err, text)
	}
}

func TestConnectionsReachTheirGroup(t *testing.T) {
	p := open(t, nil, "127.0.0.1:0")
	groups := []string{"a", "A", "ab", "a\n", "ä b", strings.Repeat("x", maxName)}
	for _, g := range groups {
		serve(p, g)
	}
	var wg sync.WaitGroup
	for _, g := range groups {
		for range 10 {
			wg.Go(func() { reach(t, p, g) })
		}
	}
	wg.Wait()
}

func TestMistakesAreErrors(t *testing.T) {
	p := open(t, nil, "127.0.0.1:0")
	_, err := Listen(p.Addr())
	wantError(t, err, p.Addr())
	_, err = Listen("127.0.0.1")
	wantError(t, err, "missing port")
	for _, name := range []string{"", strings.Repeat("x", maxName+1)} {
		_, err = p.Network(name).Listen(p.Addr())
		wantError(t, err, "1 to 255 bytes")
		_, err = p.Network(name).Dial(t.Context(), p.Addr())
		wantError(t, err, "1 to 255 bytes")
	}
	_, err = p.Network("g").Listen("127.0.0.1:2380")
	wantError(t, err, "set Config.PeerListen to Port.Addr")
	if l := must(p.Network("g").Listen("127.0.0.1:0")); l.Addr().String() != p.Addr() {
		t.Errorf("the group listens at %s, the port at %s", l.Addr(), p.Addr())
	}
	_, err = p.Network("g").Listen(p.Addr())
	wantError(t, err, `group "g" already runs`)
}

func TestClosingAListenerTwiceSparesItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openInMemory(t)
		first := serve(p, "g")
		first.Close()
		if _, err := p.Network("g").Dial(t.Context(), p.Addr()); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial a closed group: %v", err)
		}
		serve(p, "g")
		first.Close()
		reach(t, p, "g")
	})
}

func TestGroupThatDoesNotAcceptDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openInMemory(t)
		stuck := must(p.Network("stuck").Listen(p.Addr()))
		serve(p, "g")
		start := time.Now()
		errs := make(chan error, backlog)
		for range backlog {
			go func() {
				_, err := p.Network("stuck").Dial(t.Context(), p.Addr())
				errs <- err
			}()
			synctest.Wait()
		}
		_, err := p.Network("stuck").Dial(t.Context(), p.Addr())
		wantError(t, err, "connections are waiting")
		reach(t, p, "g")
		stuck.Close()
		for range backlog {
			wantError(t, <-errs, "hung up")
		}
		if d := time.Since(start); d != 0 {
			t.Errorf("took %v", d)
		}
	})
}

func TestDialEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openInMemory(t)
		l := must(p.Network("g").Listen(p.Addr()))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := p.Network("g").Dial(ctx, p.Addr()); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial a group that doesn't accept: %v", err)
		}
		// Accept skips the abandoned connection, and returns one without a deadline.
		go func() {
			c := must(p.Network("g").Dial(t.Context(), p.Addr()))
			time.Sleep(time.Hour)
			io.WriteString(c, "late")
			c.Close()
		}()
		if got, err := io.ReadAll(must(l.Accept())); string(got) != "late" || err != nil {
			t.Errorf("read %q, %v", got, err)
		}
	})
}

func TestSilentClientsAreLimitedAndKeepNoMemberOut(t *testing.T) {
	const maxPending, minPendingTime = 512, 250 * time.Millisecond // as in package descriptors
	synctest.Test(t, func(t *testing.T) {
		p := openInMemory(t)
		serve(p, "g")
		var connected atomic.Int64
		for i := range maxPending + 100 {
			c := must(p.network.Dial(t.Context(), p.Addr()))
			c.Write(preamble("g")[:i%(headerLen+1)])
			connected.Add(1)
			go func() {
				io.Copy(io.Discard, c)
				connected.Add(-1)
			}()
			synctest.Wait()
		}
		p.mu.Lock()
		if n := len(p.pending); n != maxPending {
			t.Errorf("%d connections are pending, want %d", n, maxPending)
		}
		p.mu.Unlock()
		start := time.Now()
		reach(t, p, "g")
		if d := time.Since(start); d > minPendingTime {
			t.Errorf("a member has waited for %v", d)
		}
		time.Sleep(preambleTimeout)
		synctest.Wait()
		if n := connected.Load(); n != 0 {
			t.Errorf("%d silent clients are still connected", n)
		}
	})
}

func TestInvalidPreamblesGetAReply(t *testing.T) {
	p := open(t, nil, "127.0.0.1:0")
	serve(p, "g")
	for sent, want := range map[string]status{
		magic + "\x02\x01g\n": statusVersion, magic + "\x01\x00\n": statusMalformed, magic + "\x01\x01gg\n": statusMalformed,
		"?": statusMalformed,
	} {
		c := must(net.Dial("tcp", p.Addr()))
		io.WriteString(c, sent)
		if got, err := io.ReadAll(c); string(got) != string(reply(want)) || err != nil {
			t.Errorf("sent %q, got %q, %v; want status %c", sent, got, err, want)
		}
		c.Close()
	}
}

func TestHTTPInBothDirections(t *testing.T) {
	p := open(t, nil, "127.0.0.1:0")
	web := httptest.NewServer(http.NotFoundHandler())
	defer web.Close()
	resp, err := web.Client().Get("http://" + p.Addr() + "/health")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body := string(must(io.ReadAll(resp.Body))); resp.StatusCode != http.StatusBadRequest || !strings.Contains(body, "peer port") {
		t.Errorf("got %s: %s", resp.Status, body)
	}
	_, err = p.Network("g").Dial(t.Context(), web.Listener.Addr().String())
	wantError(t, err, `not a shared port: it answers with "HTTP/1.1 400"`)
}

// failingNetwork has one listener, whose Accept fails until a given time.
type failingNetwork struct {
	muster.Network
	net.Listener
	until time.Time
	calls atomic.Int64
}

func (n *failingNetwork) Listen(addr string) (_ net.Listener, err error) {
	n.Listener, err = n.Network.Listen(addr)
	return n, err
}

func (n *failingNetwork) Accept() (net.Conn, error) {
	n.calls.Add(1)
	if time.Now().Before(n.until) {
		return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
	}
	return n.Listener.Accept()
}

func TestAcceptErrorsAreReportedAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := &failingNetwork{Network: transport.NewMemory().Node("a"), until: time.Now().Add(time.Minute)}
		p := open(t, network, "a:1")
		l := must(p.Network("g").Listen(p.Addr()))
		if _, err := l.Accept(); !errors.Is(err, syscall.EMFILE) {
			t.Errorf("Accept returned %v", err)
		}
		l.Close()
		serve(p, "g")
		reach(t, p, "g")
		if late, calls := time.Since(network.until), network.calls.Load(); late > time.Second || calls > 100 {
			t.Errorf("recovered %v late, after %d calls of Accept", late, calls)
		}
	})
}

func TestGroupsNoticeThatTheUnderlyingListenerIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openInMemory(t)
		l := must(p.Network("g").Listen(p.Addr()))
		p.listener.Close()
		if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Accept returned %v", err)
		}
	})
}

func TestCloseEndsOnlyConnectionsThatNoGroupHasAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openInMemory(t)
		l := must(p.Network("g").Listen(p.Addr()))
		go func() { io.Copy(io.Discard, must(l.Accept())) }()
		accepted := must(p.Network("g").Dial(t.Context(), p.Addr()))
		defer accepted.Close()
		silent, queued := must(p.network.Dial(t.Context(), p.Addr())), must(p.network.Dial(t.Context(), p.Addr()))
		queued.Write(preamble("g"))
		synctest.Wait()

		start := time.Now()
		if err := errors.Join(p.Close(), p.Close(), l.Close()); err != nil {
			t.Error(err)
		}
		for _, c := range []net.Conn{silent, queued} {
			if _, err := c.Read(make([]byte, 1)); err != io.EOF || time.Since(start) != 0 {
				t.Errorf("Read returned %v after %v", err, time.Since(start))
			}
		}
		if _, err := accepted.Write([]byte("x")); err != nil {
			t.Error(err)
		}
		if _, err := p.Network("h").Listen(p.Addr()); !errors.Is(err, net.ErrClosed) {
			t.Errorf("Listen returned %v", err)
		}
		serve(open(t, p.network, p.Addr()), "g") // the address is free again
	})
}

// If a Dial, an Accept or a goroutine of the port never ends, synctest reports a deadlock.
func TestConcurrentClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 50 {
			p := openInMemory(t)
			var wg sync.WaitGroup
			for i := range 5 {
				group := fmt.Sprint(i)
				l := serve(p, group)
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					if c, err := p.Network(group).Dial(ctx, p.Addr()); err == nil {
						c.Close()
					}
				})
				wg.Go(func() { l.Close() })
			}
			wg.Go(func() { p.Close() })
			wg.Go(func() { p.Close() })
			wg.Wait()
			if len(p.groups) != 0 || len(p.pending) != 0 {
				t.Fatalf("%d groups and %d connections remain", len(p.groups), len(p.pending))
			}
		}
	})
}

// countingNetwork counts dials.
type countingNetwork struct {
	muster.Network
	dials atomic.Int64
}

func (n *countingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.dials.Add(1)
	return n.Network.Dial(ctx, addr)
}

func TestGroupsShareDialsToAnAddressThatRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := transport.NewMemory()
		network := &countingNetwork{Network: memory.Node("a")}
		p := open(t, network, "a:1")
		dialAll := func(groups int, want error) {
			var wg sync.WaitGroup
			for i := range groups {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+1)*time.Second)
					defer cancel()
					c, err := p.Network(fmt.Sprint(i)).Dial(ctx, "b:1")
					if !errors.Is(err, want) {
						t.Errorf("group %d: got %v, want %v", i, err, want)
					}
					if err == nil {
						c.Close()
					}
				})
			}
			wg.Wait()
		}
		dialAll(1, syscall.ECONNREFUSED)
		dialAll(50, syscall.ECONNREFUSED)
		if n := network.dials.Load(); n != 2 {
			t.Errorf("%d dials, want 2", n)
		}

		// Silence is no refusal.
		memory.Partition([]string{"a"})
		dialAll(50, context.DeadlineExceeded)
		memory.Heal()

		// A refusal is not reused, even if no time has passed.
		dialAll(1, syscall.ECONNREFUSED)
		b := open(t, memory.Node("b"), "b:1")
		for i := range 50 {
			serve(b, fmt.Sprint(i))
		}
		dialAll(50, nil)
	})
}
