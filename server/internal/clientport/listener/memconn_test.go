package listener

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"
)

const testBuffer = 4 << 10

func connect(t *testing.T) (client, server net.Conn) {
	t.Helper()
	l := ListenInMemory(testBuffer)
	defer l.Close()
	accepted := make(chan net.Conn)
	go func() {
		c, _ := l.Accept()
		accepted <- c
	}()
	client, err := l.Dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return client, <-accepted
}

func TestBehavesAsNetConn(t *testing.T) {
	nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
		a, b = connect(t)
		return a, b, func() { a.Close(); b.Close() }, nil
	})
}

// TestClearedDeadlineDoesNotExpire clears each deadline at the moment at which its timer fires, or after it.
func TestClearedDeadlineDoesNotExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t)
		for i := range 1000 {
			left := []time.Duration{time.Second, 0, -time.Hour}[i%3]
			server.SetDeadline(time.Now().Add(left))
			time.Sleep(left)
			server.SetDeadline(time.Time{})
			synctest.Wait()
			client.Write([]byte{1})
			if _, err := io.CopyN(server, server, 1); err != nil {
				t.Fatalf("round %d, after a deadline in %v was cleared: %v", i, left, err)
			}
			client.Read(make([]byte, 1))
		}
	})
}

func TestWriteWaitsWhileTheBufferIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client, server := connect(t)
		client.SetWriteDeadline(time.Now().Add(time.Hour))
		if n, err := client.Write(make([]byte, testBuffer+1)); n != testBuffer || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes, %v; want %d and a timeout", n, err, testBuffer)
		}
		client.Close()
		if b, err := io.ReadAll(server); len(b) != testBuffer || err != nil {
			t.Errorf("after Close, read %d bytes, %v; want all that was written", len(b), err)
		}
		if _, err := server.Write([]byte{1}); err == nil {
			t.Error("a write to a closed connection succeeded")
		}
	})
}

// Accept must return net.ErrClosed after Close, because servers treat any other error as a failure.
func TestClosedListener(t *testing.T) {
	l := ListenInMemory(testBuffer)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Dial(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Dial with an ended context: %v", err)
	}
	l.Close()
	l.Close()
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept: %v", err)
	}
	if _, err := l.Dial(t.Context()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Dial: %v", err)
	}
}
