package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server"
)

// statusInterval is how often the status for systemd is updated.
const statusInterval = time.Second

// report logs when srv is ready for clients, and keeps systemd informed about what srv
// waits for, until ctx ends.
func report(ctx context.Context, to *systemdNotifier, srv *server.Server, log *slog.Logger) {
	ready := make(chan struct{})
	go func() {
		switch err := srv.Ready(ctx); {
		case err == nil:
			// Test frameworks for etcd wait for this message.
			log.Info("ready to serve client requests", "client_addr", srv.ClientAddr())
			close(ready)
		case errors.Is(err, muster.ErrStateDiffers):
			// The start is complete, and the status says why the member serves no data. If systemd kept waiting, it
			// would stop a member that still votes, and that the operator needs to inspect.
			close(ready)
		}
	}()
	if to == nil {
		return
	}
	ticker := time.NewTicker(statusInterval)
	defer ticker.Stop()
	send, sent := to.Status, ""
	for {
		if text := statusText(srv); text != sent && ctx.Err() == nil && send(text) == nil {
			send, sent = to.Status, text
		}
		select {
		case <-ctx.Done():
			return
		case <-ready:
			ready, send, sent = nil, to.Ready, ""
		case <-ticker.C:
		}
	}
}

// statusText returns what a member waits for, in one line.
func statusText(srv *server.Server) string {
	var waits []string
	for _, r := range srv.Why() {
		waits = append(waits, r.Text)
	}
	if len(waits) == 0 {
		return "serving clients at " + srv.ClientAddr()
	}
	return strings.Join(waits, "; ")
}

// aliveness returns the health check for systemd's watchdog. The check fails only if the event loop hangs while the
// disk is working, because a restart won't fix a stalled disk. The responds callback probes the event loop. The write
// callback probes the disk, and blocks while it is stalled.
func aliveness(responds func(context.Context) error, write func()) func(context.Context) error {
	written := make(chan struct{}) // closed when the last write has returned
	close(written)
	return func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		half := time.Until(deadline) / 2
		first, cancel := context.WithTimeout(ctx, half)
		defer cancel()
		err := responds(first)
		if err == nil || errors.Is(err, muster.ErrStopped) {
			return nil
		}
		select {
		case <-written:
			now := make(chan struct{})
			written = now
			go func() {
				defer close(now)
				write()
			}()
		default: // the write of the previous check still waits
		}
		select {
		case <-written:
			return err
		case <-time.After(half / 2):
			return nil
		}
	}
}

// tryWrite writes and syncs a small file. It returns when the disk has accepted or
// refused it.
func tryWrite(dir string) {
	f, err := os.CreateTemp(dir, "watchdog-")
	if err != nil {
		return
	}
	_, _ = f.WriteString("x")
	_ = f.Sync()
	_ = f.Close()
	_ = os.Remove(f.Name())
}
