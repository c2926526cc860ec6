package listener

import (
	"bytes"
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
	c.in.close(&c.in.reader)
	c.out.close(&c.out.writer)
	return nil
}

// LocalAddr implements net.Conn.
func (*memoryConn) LocalAddr() net.Addr { return addr{} }

// RemoteAddr implements net.Conn.
func (*memoryConn) RemoteAddr() net.Addr { return addr{} }

// SetDeadline implements net.Conn.
func (c *memoryConn) SetDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.reader, t)
	c.out.setDeadline(&c.out.writer, t)
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *memoryConn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(&c.in.reader, t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *memoryConn) SetWriteDeadline(t time.Time) error {
	c.out.setDeadline(&c.out.writer, t)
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
	deadline time.Time   // zero: none
	timer    *time.Timer // wakes the blocked calls at the deadline
}

func (e *end) expired() bool { return !e.deadline.IsZero() && time.Until(e.deadline) <= 0 }

func (e *end) stopTimer() {
	if e.timer != nil {
		e.timer.Stop()
	}
}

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
		p.changed.Wait()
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
		p.changed.Wait()
	}
}

func (p *pipe) close(e *end) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.closed = true
	e.stopTimer()
	p.changed.Broadcast()
}

func (p *pipe) setDeadline(e *end, t time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	e.stopTimer()
	e.deadline = t
	if !t.IsZero() && !e.closed {
		e.timer = time.AfterFunc(time.Until(t), func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.changed.Broadcast()
		})
	}
}
