package servecmd

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

// This file reports the state of a service to the service manager, with the protocol of sd_notify(3).

// sendTimeout limits how long sending a message may take.
const sendTimeout = time.Second

// The environment variables of the protocol.
const (
	socketVar      = "NOTIFY_SOCKET"
	watchdogVar    = "WATCHDOG_USEC"
	watchdogPIDVar = "WATCHDOG_PID"
)

// systemdNotifier sends messages to the service manager that started this process. A
// nil systemdNotifier is valid: it sends nothing. The methods are safe for concurrent use.
type systemdNotifier struct {
	socket   string
	watchdog time.Duration
}

// newSystemdNotifier returns the Notifier that the environment describes, or nil if the
// service manager expects no messages. It removes the variables from the environment, so
// that child processes don't use them.
func newSystemdNotifier() (*systemdNotifier, error) {
	socket, usec, pid := os.Getenv(socketVar), os.Getenv(watchdogVar), os.Getenv(watchdogPIDVar)
	for _, name := range []string{socketVar, watchdogVar, watchdogPIDVar} {
		if err := os.Unsetenv(name); err != nil {
			return nil, err
		}
	}
	if socket == "" {
		return nil, nil
	}
	if socket[0] != '/' && socket[0] != '@' {
		return nil, fmt.Errorf("%s=%s: want a path, or @ and the name of an abstract socket", socketVar, socket)
	}
	n := &systemdNotifier{socket: socket}
	if usec == "" || cmp.Or(pid, strconv.Itoa(os.Getpid())) != strconv.Itoa(os.Getpid()) {
		return n, nil
	}
	us, err := strconv.ParseInt(usec, 10, 64)
	if err != nil || us <= 0 || us > math.MaxInt64/int64(time.Microsecond) {
		return n, fmt.Errorf("%s=%s: want a positive number of microseconds", watchdogVar, usec)
	}
	n.watchdog = time.Duration(us) * time.Microsecond
	return n, nil
}

// Ready reports that the service has started.
func (n *systemdNotifier) Ready(status string) error { return n.send("READY=1", statusLine(status)) }

// Status sets the text that `systemctl status` shows.
func (n *systemdNotifier) Status(status string) error { return n.send(statusLine(status)) }

// Stopping reports that the service is about to end.
func (n *systemdNotifier) Stopping(status string) error {
	return n.send("STOPPING=1", statusLine(status))
}

// statusLine formats status as a single-line STATUS= message for systemd.
func statusLine(status string) string {
	return "STATUS=" + strings.Join(strings.Fields(status), " ")
}

// KeepAlive pings systemd's watchdog until ctx ends. It calls alive four times per
// watchdog interval, and sends a ping each time alive returns nil, so a single failure
// does not restart the service. Without a watchdog, KeepAlive returns at once.
func (n *systemdNotifier) KeepAlive(ctx context.Context, alive func(context.Context) error) {
	if n == nil || n.watchdog == 0 {
		return
	}
	every := max(n.watchdog/4, 1)
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		try, cancel := context.WithTimeout(ctx, every)
		if alive(try) == nil {
			_ = n.send("WATCHDOG=1") // sent again soon
		}
		cancel()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// send sends one message with several lines.
func (n *systemdNotifier) send(assignments ...string) error {
	if n == nil {
		return nil
	}
	// Both systemd and package net treat a leading @ as an abstract socket.
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: n.socket, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	_, err = c.Write([]byte(strings.Join(assignments, "\n")))
	return err
}
