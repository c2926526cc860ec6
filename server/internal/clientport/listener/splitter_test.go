package listener

import (
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// patience is how long a test waits for what has to happen: the machine may be busy.
const patience = 30 * time.Second

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newSplitter returns a splitter on a free port, and a function that connects to it.
func newSplitter(t *testing.T) (*Splitter, func() net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := Split(Config{Log: slog.New(slog.DiscardHandler), MaxStreams: 100, GRPCBytes: &ByteCounts{}, HTTPBytes: &ByteCounts{}}, l)
	t.Cleanup(func() { s.Close() })
	return s, func() net.Conn {
		t.Helper()
		c, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
}

// accepted returns which listener accepts the next connection, and the first n bytes of
// the connection.
func accepted(t *testing.T, s *Splitter, n int) (which, said string) {
	t.Helper()
	type result struct {
		which string
		conn  net.Conn
	}
	got := make(chan result, 2)
	for name, l := range map[string]net.Listener{"web": s.HTTP, "grpc": s.GRPC} {
		go func() {
			if c, err := l.Accept(); err == nil {
				got <- result{name, c}
			}
		}()
	}
	select {
	case r := <-got:
		defer r.conn.Close()
		buf := make([]byte, n)
		if _, err := io.ReadFull(r.conn, buf); err != nil {
			t.Fatalf("read from the accepted connection: %v", err)
		}
		return r.which, string(buf)
	case <-time.After(patience):
		t.Fatal("no connection was accepted")
		return "", ""
	}
}

// pingFrame is an HTTP/2 frame that clients without a request may send.
const pingFrame = "\x00\x00\x08\x06\x00\x00\x00\x00\x00" + "12345678"

func TestSplitterTellsTheProtocols(t *testing.T) {
	for name, tt := range map[string]struct{ said, want string }{
		"HTTP/2":                    {preface + pingFrame, "grpc"},
		"HTTP/1":                    {"GET /health HTTP/1.1\r\n\r\n", "web"},
		"a method like the preface": {"PRIVATE / HTTP/1.1\r\n\r\n", "web"},
		"almost the preface":        {"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n", "web"},
	} {
		t.Run(name, func(t *testing.T) {
			s, dial := newSplitter(t)
			io.WriteString(dial(), tt.said)
			if which, said := accepted(t, s, len(tt.said)); which != tt.want || said != tt.said {
				t.Errorf("was accepted by %s saying %q, want %s saying %q", which, said, tt.want, tt.said)
			}
		})
	}
}

func TestSplitterTakesThePrefaceInPieces(t *testing.T) {
	s, dial := newSplitter(t)
	c := dial()
	go func() {
		for _, b := range []byte(preface + pingFrame) {
			c.Write([]byte{b})
		}
	}()
	if which, said := accepted(t, s, len(preface)); which != "grpc" || said != preface {
		t.Errorf("was accepted by %s saying %q", which, said)
	}
}

func TestSilentConnectionsHoldUpNobody(t *testing.T) {
	s, dial := newSplitter(t)
	for range 50 {
		dial()
	}
	half := dial()
	io.WriteString(half, preface[:5])
	io.WriteString(dial(), "GET / HTTP/1.1\r\n")
	if which, said := accepted(t, s, 3); which != "web" || said != "GET" {
		t.Errorf("was accepted by %s saying %q", which, said)
	}
	closed := make(chan struct{})
	go func() { defer close(closed); s.Close() }()
	select {
	case <-closed:
	case <-time.After(patience):
		t.Fatal("Close waits for silent connections")
	}
	half.SetReadDeadline(time.Now().Add(patience))
	if _, err := half.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
		t.Errorf("the silent connection was left open: %v", err)
	}
}

// The two servers don't stop at the same time.
func TestOneListenerClosesAlone(t *testing.T) {
	s, dial := newSplitter(t)
	s.GRPC.Close()
	if _, err := s.GRPC.Accept(); err == nil {
		t.Error("the closed listener accepts")
	}
	c := dial()
	io.WriteString(c, preface+pingFrame)
	c.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.Copy(io.Discard, c); err != nil && strings.Contains(err.Error(), "timeout") {
		t.Errorf("a connection for the closed listener: %v, want it closed", err)
	}
	io.WriteString(dial(), "GET / HTTP/1.1\r\n")
	if which, _ := accepted(t, s, 3); which != "web" {
		t.Errorf("was accepted by %s", which)
	}
}
