package sharedport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/descriptors"
)

// groupNetwork is the network of one Raft group.
type groupNetwork struct {
	port  *Port
	group string
}

// IsTCP reports whether the shared port is a TCP port, which needs authentication outside loopback.
func (n groupNetwork) IsTCP() bool { return address.IsTCP(n.port.network) }

// Listen implements muster.Network. addr must be the shared port's address, or the node would advertise a wrong one.
func (n groupNetwork) Listen(addr string) (net.Listener, error) {
	p := n.port
	if err := checkName(n.group); err != nil {
		return nil, err
	}
	if addr != p.addr && addr != p.requested {
		return nil, fmt.Errorf("sharedport: the port listens at %s: use Port.Config, or set Config.PeerListen to Port.Addr", p.addr)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.isClosed() {
		return nil, &causeError{"sharedport: the port is closed", net.ErrClosed}
	}
	if p.groups[n.group] != nil {
		return nil, &causeError{fmt.Sprintf("sharedport: group %q already runs on this port", n.group), syscall.EADDRINUSE}
	}
	l := &listener{port: p, group: n.group, backlog: make(chan net.Conn, backlog)}
	p.groups[n.group] = l
	return l, nil
}

// Dial implements muster.Network. It returns when the group's node at addr has accepted the connection.
func (n groupNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if err := checkName(n.group); err != nil {
		return nil, err
	}
	c, err := n.port.dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { c.Close() })
	err = requestGroup(c, n.group)
	if !stop() {
		err = fmt.Errorf("connected, but got no reply for group %q: %w", n.group, ctx.Err())
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// requestGroup sends the name of the wanted Raft group on a new connection, and reads whether it is accepted.
//
// The kind of error matters: a follower takes a refused or immediately closed connection as a sign that its leader has
// crashed, and starts an election early. So the error matches ECONNREFUSED if the group is not running, but not if the
// group is only busy. I/O errors are wrapped, so that a closed connection can be recognized.
func requestGroup(c io.ReadWriter, group string) error {
	var v, s byte
	_, err := c.Write(preamble(group))
	if err == nil {
		v, s, err = readHeader(c)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		return &causeError{"it hung up without a reply: it is starting or stopping, or not a shared port", err}
	}
	if err != nil {
		return err
	}
	switch status(s) {
	case statusAccepted:
		return nil
	case statusNoGroup:
		return &causeError{fmt.Sprintf("the process is up, but doesn't run group %q", group), syscall.ECONNREFUSED}
	case statusBusy:
		return fmt.Errorf("the process runs group %q, but %d connections are waiting for that node already", group, backlog)
	case statusVersion:
		return fmt.Errorf("its shared port uses version %d of the preamble, and this one version %d", v, version)
	case statusNotShared:
		return fmt.Errorf("that node has a port of its own, and this node is in group %q of a shared port: "+
			"all members must use package sharedport, or none", group)
	}
	return fmt.Errorf("its shared port refuses group %q with status %q", group, s)
}

// causeError wraps an error without repeating its text.
type causeError struct {
	text  string
	cause error
}

func (e *causeError) Error() string { return e.text }
func (e *causeError) Unwrap() error { return e.cause }

// listener accepts the connections of one Raft group.
type listener struct {
	port    *Port
	group   string
	backlog chan net.Conn // sent to and closed with port.mu held
}

// Addr implements [net.Listener].
func (l *listener) Addr() net.Addr { return l.port.listener.Addr() }

// Accept implements [net.Listener].
func (l *listener) Accept() (net.Conn, error) {
	for {
		select {
		case err := <-l.port.acceptErrs:
			return nil, err
		case c, ok := <-l.backlog:
			if !ok {
				return nil, net.ErrClosed
			}
			if confirm(c) != nil {
				c.Close()
				continue
			}
			counted := c.(*descriptors.Conn)
			counted.Slot.Release() // the node counts the connection from now on
			return counted.Conn, nil
		}
	}
}

// confirm tells the dialler that c was accepted, and clears the deadline of c. The reply is the first write on c and
// fits into its buffer, so a dialler that doesn't read can't delay Accept.
func confirm(c net.Conn) error {
	if err := c.SetDeadline(time.Now().Add(preambleTimeout)); err != nil {
		return err
	}
	if _, err := c.Write(reply(statusAccepted)); err != nil {
		return err
	}
	return c.SetDeadline(time.Time{})
}

// Close implements [net.Listener]. A second call doesn't affect a later listener of the same group.
func (l *listener) Close() error {
	p := l.port
	p.mu.Lock()
	if p.groups[l.group] == l {
		delete(p.groups, l.group)
		close(l.backlog)
	}
	p.mu.Unlock()
	for c := range l.backlog {
		c.Close()
	}
	return nil
}
