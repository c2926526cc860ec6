package sharedport

import (
	"container/list"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

const (
	// preambleTimeout is how long a connection may take to send its preamble and to read the reply.
	preambleTimeout = 5 * time.Second
	// maxPending is the maximum number of accepted connections that have not been passed to a Raft group yet.
	maxPending = 512
	// minPendingTime is how long a new connection has to name its Raft group before it may be evicted, once maxPending
	// connections are pending. It is short, so that silent clients can't keep members out. It is not zero, so that
	// members that connect simultaneously don't evict each other.
	minPendingTime = 250 * time.Millisecond
	// backlog is the maximum number of connections that wait for one Raft group's listener to accept them.
	backlog = 128
)

// pendingConn is an accepted connection that has not been passed to a Raft group.
type pendingConn struct {
	net.Conn
	since time.Time
}

// accept accepts connections until the port is closed.
func (p *Port) accept() {
	var pause time.Duration
	for p.waitForRoom() {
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

// waitForRoom waits until fewer than maxPending connections are pending, and closes the oldest if necessary. It
// returns false if the port is closed.
func (p *Port) waitForRoom() bool {
	for !p.isClosed() {
		p.mu.Lock()
		if p.pending.Len() < maxPending {
			p.mu.Unlock()
			return true
		}
		oldest := p.pending.Front().Value.(*pendingConn)
		left := minPendingTime - time.Since(oldest.since)
		var expired <-chan time.Time
		if left > 0 {
			expired = time.After(left)
		} else {
			// Evict the oldest connection by setting its deadline in the past. Unlike Close, that does no harm if a
			// Raft group is just about to accept the connection.
			_ = oldest.SetDeadline(time.Unix(1, 0))
		}
		p.mu.Unlock()
		select {
		case <-p.routed:
		case <-expired:
		case <-p.closed:
		}
	}
	return false
}

// addPending starts a goroutine that passes c to its Raft group or refuses it.
func (p *Port) addPending(c net.Conn) {
	now := time.Now()
	err := c.SetDeadline(now.Add(preambleTimeout))
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil || p.isClosed() {
		c.Close()
		return
	}
	e := p.pending.PushBack(&pendingConn{c, now})
	p.wg.Go(func() {
		if !p.route(c, e) {
			c.Close()
			p.mu.Lock()
			p.pending.Remove(e)
			p.mu.Unlock()
		}
		wait.Notify(p.routed)
	})
}

// route reads the Raft group's name from c's preamble, moves c to that group's accept backlog, and reports whether it
// succeeded. A refused dialler is told why. e is c's element in p.pending.
func (p *Port) route(c net.Conn, e *list.Element) bool {
	group, err := readPreamble(c)
	other, isOther := errors.AsType[protocolError](err)
	switch {
	case err == nil:
		s := p.enqueue(group, c, e)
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
func (p *Port) enqueue(group string, c net.Conn, e *list.Element) status {
	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.groups[group]
	if l == nil {
		return statusNoGroup
	}
	select {
	case l.backlog <- c:
		p.pending.Remove(e)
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
