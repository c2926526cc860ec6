package servertest

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/network/transport"
	"github.com/musterhq/muster/internal/testkit/eventually"
)

// Listen implements muster.Network.
func (p *process) Listen(addr string) (net.Listener, error) {
	return p.listen(p.host.c.Net.Node(p.host.Name), addr)
}

// IsTCP reports whether the server takes the network for TCP; see [Host.AsTCP].
func (p *process) IsTCP() bool { return p.host.AsTCP }

// realNetwork is the operating system's network, as a process uses it for its client ports.
type realNetwork struct {
	transport.TCP
	p *process
}

// Listen listens on a real TCP port, and retries while the address is in use. That can happen when a server restarts:
// if the test is just starting a subprocess, the child holds a copy of the old listener until its exec.
func (n realNetwork) Listen(addr string) (l net.Listener, err error) {
	_ = eventually.Within(5*time.Second, func() error { // err has the result
		if l, err = n.p.listen(n.TCP, addr); errors.Is(err, syscall.EADDRINUSE) {
			return err
		}
		return nil
	})
	return l, err
}

func (p *process) listen(network transport.Network, addr string) (net.Listener, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended() {
		return nil, ErrKilled
	}
	l, err := network.Listen(addr)
	if err != nil {
		return nil, err
	}
	p.listeners = append(p.listeners, l)
	return slowListener{l, p}, nil
}

// Dial implements muster.Network.
func (p *process) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if p.host.CantDial {
		return nil, &net.OpError{Op: "dial", Net: "memory", Err: syscall.ENETUNREACH}
	}
	conn, err := p.host.c.Net.Node(p.host.Name).Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	conn = p.host.c.withZoneDelay(ctx, conn, p.host, addr)
	if p.ended() { // the next process has brought the host up again
		conn.Close()
		return nil, ErrKilled
	}
	return slowConn{conn, p}, nil
}

type slowListener struct {
	net.Listener
	p *process
}

func (l slowListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return slowConn{conn, l.p}, nil
}

// slowConn is a connection that simulates its host's latency and bandwidth. It sleeps in Read rather than Write, to
// avoid sleeping while a writer holds a mutex.
type slowConn struct {
	net.Conn
	p *process
}

func (c slowConn) Read(b []byte) (int, error) {
	rate := c.p.host.bytesPerSecond.Load()
	if rate > 0 {
		b = b[:min(int64(len(b)), rate/20+1)]
	}
	n, err := c.Conn.Read(b)
	var delay time.Duration
	if n > 0 && n < len(b) { // after a full read, more bytes have usually arrived already
		delay = time.Duration(c.p.host.latency.Load())
		if linkDelay := c.p.host.c.LinkDelay; linkDelay != nil {
			peer, _, _ := net.SplitHostPort(c.RemoteAddr().String())
			delay += linkDelay(c.p.host.Name, peer)
		}
	}
	if rate > 0 {
		delay += time.Duration(n) * time.Second / time.Duration(rate)
	}
	if delay > 0 {
		time.Sleep(delay)
	}
	return n, err
}

// Write fails once the simulated process has been killed. Its real TCP connections stay open for a moment, so the
// server could otherwise acknowledge a write that never reached the simulated disk.
func (c slowConn) Write(b []byte) (int, error) {
	if c.p.ended() {
		return 0, ErrKilled
	}
	return c.Conn.Write(b)
}
