package socket

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/nettest"
)

// connect returns the two ends of a TCP connection.
func connect(t *testing.T) (a, b net.Conn) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

func TestConnKeepsTheRulesOfPackageNet(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) {
		a, b := connect(t)
		return Wrap(a), Wrap(b), func() { a.Close(); b.Close() }, nil
	})
}

func TestWriteThatExceedsTheBuffersArrivesWhole(t *testing.T) {
	a, b := connect(t)
	want := make([]byte, 16<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want)
	written := make(chan error, 1)
	go func() {
		_, err := Wrap(a).Write(want)
		written <- errors.Join(err, a.Close())
	}()
	got, err := io.ReadAll(Wrap(b))
	if err := errors.Join(err, <-written); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%d of %d bytes have arrived, or others: %v", len(got), len(want), err)
	}
}

// Members tell a crashed peer from a silent one by these errors, and operators read them.
func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	for name, fault := range map[string]func(c, peer net.Conn){
		"closed":  func(c, _ net.Conn) { c.Close() },
		"timeout": func(c, _ net.Conn) { _ = c.SetDeadline(time.Unix(1, 0)) },
		"reset": func(_, peer net.Conn) {
			_ = peer.(*net.TCPConn).SetLinger(0)
			peer.Close()
		},
	} {
		describe := func(wrap func(net.Conn) net.Conn) string {
			c, peer := connect(t)
			c = wrap(c)
			fault(c, peer)
			_, readErr := c.Read(make([]byte, 1))
			_, writeErr := c.Write(make([]byte, 1))
			return strings.ReplaceAll(errors.Join(readErr, writeErr).Error(), c.LocalAddr().String()+"->"+c.RemoteAddr().String(), "")
		}
		if got, want := describe(Wrap), describe(func(c net.Conn) net.Conn { return c }); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
