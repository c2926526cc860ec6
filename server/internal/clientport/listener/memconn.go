package listener

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// memoryConn is one end of a connection.
type memoryConn struct{ in, out *pipe }

// Read implements net.Conn.
func (c *memoryConn) Read(b []byte) (int, error) { return c.in.read(b) }

// Write implements net.Conn.
func (c *memoryConn) Write(b []byte) (int, error) { return c.out.write(b) }

// Close implements net.Conn. The other end can still read what was written.
func (c *memoryConn) Close() error {
	c.in.update(func() { c.in.reader.closed = true })
	c.out.update(func() { c.out.writer.closed = true })
	return nil
}

// LocalAddr implements net.Conn.
func (*memoryConn) LocalAddr() net.Addr { return addr{} }

// RemoteAddr implements net.Conn.
func (*memoryConn) RemoteAddr() net.Addr { return addr{} }

// SetDeadline implements net.Conn.
func (c *memoryConn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *memoryConn) SetReadDeadline(t time.Time) error {
	c.in.update(func() { c.in.reader.deadline = t })
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *memoryConn) SetWriteDeadline(t time.Time) error {
	c.out.update(func() { c.out.writer.deadline = t })
	return nil
}

// pipe is one direction of a connection.
type pipe struct {
	limit int // the most bytes in buf

	mu             sync.Mutex
	changed        sync.Cond
	buf            bytes.Buffer // written, but not read yet
	reader, writer end
}

// end is the state of the reader or the writer of a pipe.
type end struct {
	closed   bool
	deadline time.Time // zero: none
}

func (e *end) expired() bool { return !e.deadline.IsZero() && time.Until(e.deadline) <= 0 }

func newPipe(limit int) *pipe {
	p := &pipe{limit: limit}
	p.changed.L = &p.mu
	return p
}

func (p *pipe) read(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.reader.closed:
			return 0, net.ErrClosed
		case p.reader.expired():
			return 0, os.ErrDeadlineExceeded
		case p.buf.Len() > 0 || len(b) == 0:
			p.changed.Broadcast()
			return p.buf.Read(b)
		case p.writer.closed:
			return 0, io.EOF
		}
		p.wait(p.reader.deadline)
	}
}

func (p *pipe) write(b []byte) (n int, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for {
		switch {
		case p.writer.closed:
			return n, net.ErrClosed
		case p.writer.expired():
			return n, os.ErrDeadlineExceeded
		case p.reader.closed:
			return n, io.ErrClosedPipe
		}
		if k := min(len(b)-n, p.limit-p.buf.Len()); k > 0 {
			p.buf.Write(b[n : n+k])
			n += k
			p.changed.Broadcast()
		}
		if n == len(b) {
			return n, nil
		}
		p.wait(p.writer.deadline)
	}
}

// wait blocks until p changes or the deadline passes. The caller holds p.mu.
func (p *pipe) wait(deadline time.Time) {
	if !deadline.IsZero() {
		defer time.AfterFunc(time.Until(deadline), func() { p.update(func() {}) }).Stop()
	}
	p.changed.Wait()
}

// update calls change with p.mu held, and wakes the blocked calls.
func (p *pipe) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.changed.Broadcast()
}
