package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// maxCall is the maximum number of bytes that one system call reads or writes. The calls bypass the Go scheduler, which
// therefore can't preempt them, so each must be short.
const maxCall = 256 << 10

// Wrap returns a connection that behaves like c, but makes cheaper system calls. It returns non-TCP connections as is.
func Wrap(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	return &conn{tcp, newDirection("read", syscall.SYS_READ, raw.Read), newDirection("write", syscall.SYS_WRITE, raw.Write)}
}

type conn struct {
	*net.TCPConn
	in, out *direction
}

// Read implements [net.Conn].
func (c *conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return c.TCPConn.Read(b)
	}
	n, err := c.in.transfer(c, b)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write implements [net.Conn].
func (c *conn) Write(b []byte) (int, error) { return c.out.transfer(c, b) }

// direction is the reading or the writing side of a connection. It holds the arguments and results of the current
// call, because a closure for each call would be allocated on the heap.
type direction struct {
	op      string
	trap    uintptr
	poll    func(func(fd uintptr) bool) error // the method Read or Write of syscall.RawConn
	tryFunc func(fd uintptr) bool             // the method try

	mu   sync.Mutex
	rest []byte // not transferred yet
	err  error
}

func newDirection(op string, trap uintptr, poll func(func(uintptr) bool) error) *direction {
	d := &direction{op: op, trap: trap, poll: poll}
	d.tryFunc = d.try
	return d
}

// transfer reads some bytes into b, or writes all of b. Its errors are like those of package net.
func (d *direction) transfer(c net.Conn, b []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rest, d.err = b, nil
	if err := d.poll(d.tryFunc); err != nil {
		d.err = errors.Unwrap(err) // err is a net.OpError for "raw-read" or "raw-write"
	}
	n := len(b) - len(d.rest)
	d.rest = nil
	if d.err != nil {
		return n, &net.OpError{Op: d.op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: d.err}
	}
	return n, nil
}

// try continues the pending read or write without blocking. It returns false if the socket is not ready.
func (d *direction) try(fd uintptr) bool {
	for len(d.rest) > 0 {
		n, errno := call(d.trap, fd, d.rest[:min(len(d.rest), maxCall)])
		switch errno {
		case 0:
			d.rest = d.rest[n:]
			if d.trap == syscall.SYS_READ {
				return true
			}
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			d.err = os.NewSyscallError(d.op, errno)
			return true
		}
	}
	return true
}
