package servecmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"sync/atomic"
	"testing"
	"time"
)

// manager listens as a service manager does, and sets the environment.
func manager(t *testing.T, socket string, env map[string]string) *net.UnixConn {
	t.Helper()
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	t.Setenv(socketVar, socket)
	for _, name := range []string{watchdogVar, watchdogPIDVar} {
		t.Setenv(name, env[name])
	}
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

func TestMessages(t *testing.T) {
	sockets := map[string]string{"a path": filepath.Join(t.TempDir(), "notify")}
	if runtime.GOOS == "linux" {
		sockets["an abstract socket"] = fmt.Sprintf("@muster-test-%d", os.Getpid())
	}
	for name, socket := range sockets {
		t.Run(name, func(t *testing.T) {
			c := manager(t, socket, nil)
			n, err := newSystemdNotifier()
			if err != nil {
				t.Fatal(err)
			}
			for _, tt := range []struct {
				send func(string) error
				text string
				want string
			}{
				{n.Status, "waiting\nfor n2", "STATUS=waiting for n2"},
				{n.Ready, "serving", "READY=1\nSTATUS=serving"},
				{n.Stopping, "", "STOPPING=1\nSTATUS="},
			} {
				if err := tt.send(tt.text); err != nil {
					t.Fatal(err)
				}
				if got := next(t, c, 10*time.Second); got != tt.want {
					t.Errorf("sent %q, want %q", got, tt.want)
				}
			}
		})
	}
}

func TestEnvironment(t *testing.T) {
	own, other := strconv.Itoa(os.Getpid()), strconv.Itoa(os.Getpid()+1)
	for name, tt := range map[string]struct {
		socket, usec, pid string
		none, fails       bool
		watchdog          time.Duration
	}{
		"not by systemd":       {none: true},
		"no watchdog":          {socket: "/run/n"},
		"a watchdog":           {socket: "/run/n", usec: "3000000", watchdog: 3 * time.Second},
		"for this process":     {socket: "/run/n", usec: "3000000", pid: own, watchdog: 3 * time.Second},
		"for another process":  {socket: "/run/n", usec: "3000000", pid: other},
		"an unknown address":   {socket: "vsock:2:1", none: true, fails: true},
		"a watchdog of no use": {socket: "/run/n", usec: "soon", fails: true},
		"never":                {socket: "/run/n", usec: "0", fails: true},
		"too long":             {socket: "/run/n", usec: "9223372036854775807", fails: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(socketVar, tt.socket)
			t.Setenv(watchdogVar, tt.usec)
			t.Setenv(watchdogPIDVar, tt.pid)
			n, err := newSystemdNotifier()
			if (err != nil) != tt.fails || (n == nil) != tt.none {
				t.Errorf("%v, %v", n, err)
			}
			if n != nil && n.watchdog != tt.watchdog {
				t.Errorf("a watchdog every %v, want %v", n.watchdog, tt.watchdog)
			}
			for _, name := range []string{socketVar, watchdogVar, watchdogPIDVar} {
				if v, set := os.LookupEnv(name); set {
					t.Errorf("child processes get %s=%s", name, v)
				}
			}
		})
	}
}

func TestWithoutServiceManager(t *testing.T) {
	var n *systemdNotifier
	n.KeepAlive(t.Context(), nil) // returns
	if err := errors.Join(n.Ready("a"), n.Status("b"), n.Stopping("c")); err != nil {
		t.Error(err)
	}
}

// A service that hangs is not reported alive, and is again once it goes on.
func TestKeepAlive(t *testing.T) {
	c := manager(t, filepath.Join(t.TempDir(), "notify"), map[string]string{watchdogVar: "200000"})
	n, err := newSystemdNotifier()
	if err != nil {
		t.Fatal(err)
	}
	var hangs atomic.Bool
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		n.KeepAlive(ctx, func(ctx context.Context) error {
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
	<-ended
}
