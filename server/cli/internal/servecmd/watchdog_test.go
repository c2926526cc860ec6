package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

// manager listens as a service manager does, and sets the environment.
func manager(t *testing.T) *net.UnixConn {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "notify")
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	t.Setenv("NOTIFY_SOCKET", socket)
	t.Setenv("WATCHDOG_USEC", "200000")
	t.Setenv("WATCHDOG_PID", "")
	return c
}

func next(t *testing.T, c *net.UnixConn, within time.Duration) string {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(within)); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 4096)
	n, err := c.Read(buf)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return ""
	}
	if err != nil {
		t.Fatal(err)
	}
	return string(buf[:n])
}

// A service that hangs is not reported alive, and is again once it goes on.
func TestPingWatchdog(t *testing.T) {
	c := manager(t)
	var hangs atomic.Bool
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		pingWatchdog(ctx, slog.Default(), func(ctx context.Context) error {
			if hangs.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		})
	}()
	began := time.Now()
	for range 5 {
		if got := next(t, c, 10*time.Second); got != "WATCHDOG=1" {
			t.Fatalf("sent %q", got)
		}
	}
	if took := time.Since(began); took < 150*time.Millisecond {
		t.Errorf("five messages in %v, want one in 50 ms", took)
	}
	hangs.Store(true)
	next(t, c, 100*time.Millisecond) // may have been on its way
	if got := next(t, c, 500*time.Millisecond); got != "" {
		t.Errorf("sent %q by a service that hangs", got)
	}
	hangs.Store(false)
	if got := next(t, c, 10*time.Second); got != "WATCHDOG=1" {
		t.Errorf("sent %q by a service that goes on", got)
	}
	cancel()
	_ = c.Close() // ends a send that waits for room
	<-ended
}

func TestStopIsNotDelayedByAManagerThatDoesNotRead(t *testing.T) {
	c := manager(t)
	for began := time.Now(); time.Since(began) < time.Second/2; { // until the socket's queue is full
		began = time.Now()
		notifyStopping("stopping")
	}
	if got := next(t, c, 10*time.Second); got != "STOPPING=1\nSTATUS=stopping" {
		t.Errorf("sent %q", got)
	}
}
