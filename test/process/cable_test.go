package process

import (
	"bytes"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/loopback"
)

// cable is a TCP proxy in front of a member's peer port, for members without TLS. A test can
// cut its connections, stop it, or make it refuse one member.
type cable struct {
	t    *testing.T
	addr string // where it listens
	to   string
	wg   sync.WaitGroup

	mu      sync.Mutex
	l       net.Listener        // nil while it is stopped
	conns   map[net.Conn]string // accepted connections, with the name of the dialler once it is known
	refused string              // name of a member whose connections are closed at once
}

func newCable(t *testing.T, to string) *cable {
	c := &cable{t: t, addr: loopback.Addrs(t, 1)[0], to: to, conns: map[net.Conn]string{}}
	c.listen()
	t.Cleanup(func() {
		c.stop()
		c.wg.Wait()
	})
	return c
}

// listen starts to accept connections.
func (c *cable) listen() {
	l, err := net.Listen("tcp", c.addr)
	if err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	c.l = l
	c.mu.Unlock()
	c.wg.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			c.wg.Go(func() { c.carry(in) })
		}
	})
}

func (c *cable) carry(in net.Conn) {
	defer func() {
		_ = in.Close() // the dialler sees it
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.conns, in)
	}()
	var hello wire.Hello
	var read bytes.Buffer
	if !c.admit(in, "") || wire.ReadJSON(io.TeeReader(in, &read), wire.KindHello, &hello) != nil || !c.admit(in, hello.Self.Name) {
		return
	}
	out, err := net.Dial("tcp", c.to)
	if err != nil {
		return
	}
	pipe := func(dst io.Writer, src io.Reader) {
		_, _ = io.Copy(dst, src) // ends when either end does
		_, _ = in.Close(), out.Close()
	}
	c.wg.Go(func() { pipe(in, out) })
	pipe(out, io.MultiReader(&read, in))
}

// admit records a connection of the named member, and reports whether it may go on.
func (c *cable) admit(in net.Conn, name string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns[in] = name
	return c.l != nil && (name == "" || name != c.refused)
}

// cut breaks every connection that is up.
func (c *cable) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.conns {
		_ = conn.Close() // that is the point
	}
}

// stop breaks all connections, and refuses new ones until listen is called.
func (c *cable) stop() {
	c.mu.Lock()
	if c.l != nil {
		_ = c.l.Close() // ends the accepting
		c.l = nil
	}
	c.mu.Unlock()
	c.cut()
}

// refuse breaks the connections of the named member, and closes its new ones. The empty
// name ends that.
func (c *cable) refuse(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refused = name
	for conn, dialler := range c.conns {
		if name != "" && dialler == name {
			_ = conn.Close() // that is the point
		}
	}
}
