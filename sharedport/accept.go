package sharedport

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"time"

	"github.com/musterhq/muster/internal/descriptors"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// preambleTimeout is how long a connection may take to send its preamble and to read the reply.
	preambleTimeout = 5 * time.Second
	// backlog is the maximum number of connections that wait for one Raft group's listener to accept them.
	backlog = 128
)

// limited returns a listener like l that limits the connections which no Raft group has accepted yet. At the limit, a
// new connection replaces the oldest, so that silent clients can't keep members out.
func limited(l net.Listener) net.Listener {
	// The connections of a network without sockets don't count against the file descriptors of the process.
	pool := cmp.Or(descriptors.Process.For(l), descriptors.New(func() int { return math.MaxInt32 }))
	return pool.Listen(l, descriptors.Stranger)
}

// accept accepts connections until the port is closed.
func (p *Port) accept() {
	var pause time.Duration
	for !p.isClosed() {
		c, err := p.listener.Accept()
		if err == nil {
			pause = 0
			p.addPending(c)
			continue
		}
		if p.isClosed() || errors.Is(err, net.ErrClosed) {
			_ = p.shutDown() // the listener is closed already
			return
		}
		// Retry after a pause, because the process may be out of file descriptors only for a while. The port has no
		// logger, so pass the error to the Accept call of any Raft group, whose node logs it.
		select {
		case p.acceptErrs <- err:
		default:
		}
		pause = wait.Backoff(pause, 5*time.Millisecond, time.Second)
		select {
		case <-time.After(pause):
		case <-p.closed:
		}
	}
}

// addPending starts a goroutine that passes c to its Raft group or refuses it.
func (p *Port) addPending(c net.Conn) {
	err := c.SetDeadline(time.Now().Add(preambleTimeout))
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || p.isClosed() {
		c.Close()
		return
	}
	p.pending[c] = true
	p.wg.Go(func() {
		if !p.route(c) {
			c.Close()
			p.mu.Lock()
			delete(p.pending, c)
			p.mu.Unlock()
		}
	})
}

// route reads the Raft group's name from c's preamble, moves c to that group's accept backlog, and reports whether it
// succeeded. A refused dialler is told why.
func (p *Port) route(c net.Conn) bool {
	group, err := readPreamble(c)
	other, isOther := errors.AsType[protocolError](err)
	switch {
	case err == nil:
		s := p.enqueue(group, c)
		if s == statusAccepted {
			return true
		}
		_, _ = c.Write(reply(s))
	case errors.Is(err, errVersion):
		refuse(c, reply(statusVersion))
	case isOther && other.isHTTP():
		const text = "This is a peer port that several muster groups share: only muster nodes speak here.\n"
		const head = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
		refuse(c, fmt.Appendf(nil, head+text, len(text)))
	case isOther, errors.Is(err, errMalformed):
		refuse(c, reply(statusMalformed))
	}
	return false
}

// enqueue tries to move c from p.pending to the group's accept backlog. On success, Accept later replies to the dialer.
func (p *Port) enqueue(group string, c net.Conn) status {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.groups[group]
	if l == nil {
		return statusNoGroup
	}
	select {
	case l.backlog <- c:
		delete(p.pending, c)
		return statusAccepted
	default:
		return statusBusy
	}
}

// refuse sends a response and discards the rest of the request. If unread bytes remained, TCP would reset the
// connection when it is closed, and the response might be lost.
func refuse(c net.Conn, response []byte) {
	if _, err := c.Write(response); err != nil {
		return
	}
	if half, ok := c.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
	_, _ = io.CopyN(io.Discard, c, 64<<10)
}
