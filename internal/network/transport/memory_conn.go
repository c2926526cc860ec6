package transport

import (
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// memWindow is the buffer size of a connection in one direction, in bytes. While the
// other host is unreachable, writes succeed until the buffer is full.
const memWindow = 256 << 10

// memLink is one connection of the in-memory network. It is guarded by Memory.mu.
type memLink struct {
	m           *Memory
	from, to    string  // hosts
	there, back memFlow // from → to, to → from
	reset       bool
	changed     chan struct{} // closed and replaced at each change
}

// memFlow is one direction of a connection.
type memFlow struct {
	buf     []byte // written, but not read yet
	lost    int    // number of bytes and ends of stream that were lost
	ended   bool   // the writer has closed its end, and the reader's host knows
	refused bool   // the reader has closed its end, and the writer's host knows
}

func (m *Memory) connectLocked(from, to string, near, far memAddr) (*memConn, *memConn) {
	l := &memLink{m: m, from: from, to: to, changed: make(chan struct{})}
	m.links[l] = struct{}{}
	return &memConn{link: l, local: near, remote: far, in: &l.back, out: &l.there, host: from, peer: to},
		&memConn{link: l, local: far, remote: near, in: &l.there, out: &l.back, host: to, peer: from}
}

func (l *memLink) changedLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *memLink) resetLocked() {
	l.reset = true
	delete(l.m.links, l)
	l.changedLocked()
}

// memConn is one end of an in-memory connection. Its fields are guarded by Memory.mu.
type memConn struct {
	link                        *memLink
	local, remote               memAddr
	host, peer                  string
	in, out                     *memFlow
	readDeadline, writeDeadline time.Time
	closed                      bool
}

func (c *memConn) LocalAddr() net.Addr  { return c.local }
func (c *memConn) RemoteAddr() net.Addr { return c.remote }

func (c *memConn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *memConn) SetReadDeadline(t time.Time) error  { return c.setDeadline(&c.readDeadline, t) }
func (c *memConn) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.writeDeadline, t) }

func (c *memConn) setDeadline(deadline *time.Time, t time.Time) error {
	c.link.m.mu.Lock()
	defer c.link.m.mu.Unlock()
	*deadline = t
	c.link.changedLocked()
	return nil
}

// do calls step, with Memory.mu held, until step reports done. Between calls it waits for the connection to change.
func (c *memConn) do(op string, deadline *time.Time, step func() (done bool, err error)) error {
	for {
		c.link.m.mu.Lock()
		var done bool
		var err error
		until := *deadline
		switch {
		case c.closed:
			err = net.ErrClosed
		case !until.IsZero() && !time.Now().Before(until):
			err = os.ErrDeadlineExceeded
		case c.link.reset:
			err = syscall.ECONNRESET
		default:
			done, err = step()
		}
		changed := c.link.changed
		c.link.m.mu.Unlock()
		if done || err == io.EOF {
			return err
		}
		if err != nil {
			return &net.OpError{Op: op, Net: "memory", Source: c.local, Addr: c.remote, Err: err}
		}
		var expired <-chan time.Time
		if !until.IsZero() {
			expired = time.After(time.Until(until))
		}
		select {
		case <-changed:
		case <-expired:
		}
	}
}

func (c *memConn) Read(p []byte) (n int, err error) {
	err = c.do("read", &c.readDeadline, func() (bool, error) {
		switch {
		case len(p) == 0:
			return true, nil
		case len(c.in.buf) > 0:
			n = copy(p, c.in.buf)
			c.in.buf = c.in.buf[n:]
			c.link.changedLocked()
			return true, nil
		case c.in.ended:
			return false, io.EOF
		}
		return false, nil
	})
	return n, err
}

func (c *memConn) Write(p []byte) (n int, err error) {
	err = c.do("write", &c.writeDeadline, func() (bool, error) {
		f := c.out
		if f.refused {
			return false, syscall.EPIPE
		}
		if !c.link.m.reachesLocked(c.host, c.peer) || f.lost > 0 {
			k := max(0, min(len(p)-n, memWindow-f.lost))
			f.lost += k
			n += k
		} else if k := min(len(p)-n, memWindow-len(f.buf)); k > 0 {
			f.buf = append(f.buf, p[n:n+k]...)
			n += k
			c.link.changedLocked()
		}
		return n == len(p), nil
	})
	return n, err
}

// Close closes the connection. The other end notices it only if it can be reached.
func (c *memConn) Close() error {
	m := c.link.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if c.closed {
		return nil
	}
	c.closed = true
	if m.reachesLocked(c.host, c.peer) && c.out.lost == 0 {
		c.out.ended, c.in.refused = true, true
	} else {
		c.out.lost++
	}
	if c.out.ended && c.in.ended {
		delete(m.links, c.link)
	}
	c.link.changedLocked()
	return nil
}
