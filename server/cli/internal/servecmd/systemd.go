package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server"
)

// statusInterval is how often the status for systemd is updated.
const statusInterval = time.Second

// startTime limits how long systemd waits for a running member to become ready. Units that are ordered after the member
// usually find it serving, but a machine finishes booting even if the cluster has no quorum.
const startTime = 10 * time.Second

// notify sends systemd a state such as [daemon.SdNotifyReady], which may be empty, and the text that `systemctl status`
// shows. It does nothing if systemd expects no messages.
func notify(state, status string) error {
	_, err := daemon.SdNotify(false, strings.TrimSpace(state+"\nSTATUS="+strings.Join(strings.Fields(status), " ")))
	return err
}

// notifyStopping tells systemd that the member stops. It waits at most a second, because a send blocks while systemd
// doesn't read, and the member must still have time to transfer leadership.
func notifyStopping(status string) {
	ctx, sent := context.WithTimeout(context.Background(), time.Second)
	go func() {
		defer sent()
		_ = notify(daemon.SdNotifyStopping, status)
	}()
	<-ctx.Done()
}

// report logs when srv is ready for clients, and keeps systemd informed about what srv
// waits for, until ctx ends. The start is complete when srv is ready, or after [startTime].
//
// With asEtcd, startTime doesn't apply. etcd's units and their scripts rely on that, and have their own timeout.
func report(ctx context.Context, srv *server.Server, log *slog.Logger, asEtcd bool) {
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
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	ticker := time.NewTicker(statusInterval)
	defer ticker.Stop()
	var waited <-chan time.Time
	if !asEtcd {
		waited = time.After(startTime)
	}
	state, sent := "", ""
	for {
		if text := statusText(srv); text != sent && ctx.Err() == nil && notify(state, text) == nil {
			state, sent = "", text
		}
		select {
		case <-ctx.Done():
			return
		case <-ready:
			ready, state, sent = nil, daemon.SdNotifyReady, ""
		case <-waited:
			state, sent = daemon.SdNotifyReady, ""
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

// pingWatchdog pings systemd's watchdog until ctx ends. It calls alive four times per watchdog interval, and sends a ping
// each time alive returns nil, so a single failure does not restart the service. Without a watchdog, it returns at once.
func pingWatchdog(ctx context.Context, log *slog.Logger, alive func(context.Context) error) {
	interval, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		log.Warn("can't ping systemd's watchdog", "err", err)
	}
	for every := interval / 4; every > 0 && ctx.Err() == nil; {
		try, cancel := context.WithTimeout(ctx, every)
		if alive(try) == nil {
			_, _ = daemon.SdNotify(false, daemon.SdNotifyWatchdog) // sent again soon
		}
		<-try.Done()
		cancel()
	}
}

// aliveness returns the health check for systemd's watchdog. The check fails only if the event loop hangs while the
// disk is working, because a restart won't fix a stalled disk. The responds callback probes the event loop. The write
// callback probes the disk, and blocks while it is stalled.
func aliveness(responds func(context.Context) error, write func()) func(context.Context) error {
	var writes wait.Shared[error]
	return func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		half := time.Until(deadline) / 2
		first, cancel := context.WithTimeout(ctx, half)
		defer cancel()
		err := responds(first)
		if err == nil || errors.Is(err, muster.ErrStopped) {
			return nil
		}
		if _, written := writes.Do(half/2, func() error { write(); return nil }); !written {
			return nil
		}
		return err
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
