package drill

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/network/wire"
)

// firewall forwards connections between members, and blocks some directions.
type firewall struct {
	mu      sync.Mutex
	blocked func(from, to string) bool // by the members' names; nil blocks nothing
}

// block replaces the rule. It applies to open connections too.
func (f *firewall) block(rule func(from, to string) bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.blocked = rule
}

func (f *firewall) blocks(from, to string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.blocked != nil && f.blocked(from, to)
}

// listen forwards connections from the address front to the peer port of the named member.
func (f *firewall) listen(t *testing.T, front, name, peer string) {
	l, err := net.Listen("tcp", front)
	if err != nil {
		t.Fatal(err)
	}
	context.AfterFunc(t.Context(), func() { l.Close() })
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			go f.forward(in, name, peer)
		}
	}()
}

// forward carries one connection until either side closes it.
func (f *firewall) forward(in net.Conn, to, peer string) {
	defer in.Close()
	var first bytes.Buffer
	var hello wire.Hello
	if wire.ReadJSON(io.TeeReader(in, &first), wire.KindHello, &hello) != nil {
		return
	}
	out, err := net.Dial("tcp", peer)
	if err != nil {
		return
	}
	defer out.Close()
	blocked := func() bool { return f.blocks(hello.Self.Name, to) }
	go func() {
		io.Copy(&filter{to: in, blocked: blocked}, out)
		in.Close()
	}()
	io.Copy(&filter{to: out, blocked: blocked}, io.MultiReader(&first, in))
}

// filter drops data silently while its connection is blocked.
type filter struct {
	to      io.Writer
	blocked func() bool
	dropped bool
}

func (f *filter) Write(p []byte) (int, error) {
	switch {
	case f.blocked():
		f.dropped = true
		return len(p), nil
	case f.dropped:
		return 0, net.ErrClosed // TCP never delivers data after a gap
	}
	return f.to.Write(p)
}
