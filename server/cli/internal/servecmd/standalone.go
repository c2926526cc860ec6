package servecmd

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// standalone is the [mode] of a member outside a StatefulSet, with muster's flags or with etcd's.
type standalone struct {
	flags   *serveflags.Flags
	log     *slog.Logger
	signals <-chan struct{}
	running atomic.Pointer[server.Server] // nil while the node starts
}

// serveStandalone imports any new etcd data that it finds in the data directory, and then runs the member.
func serveStandalone(
	ctx context.Context, p *cmdline.Process, cfg server.Config, flags *serveflags.Flags, log *slog.Logger,
) error {
	m := &standalone{flags: flags, log: log}
	signals, ignoreSignals := stopSignals(p, func() { exitLate(p, m.running.Load()) })
	defer ignoreSignals()
	m.signals = signals
	go pingWatchdog(ctx, log, aliveness(m.responds, func() { tryWrite(cfg.Node.DataDir) }))

	start := m.takeover(&cfg)
	err := cancelOnSignal(ctx, signals, func(ctx context.Context) error { return takeover.Prepare(ctx, start) })
	if errors.Is(err, errSignal) {
		log.Info("stopped before the node has started; the next start repeats an unfinished import")
		notifyStopping("stopped before the node has started")
		return nil
	}
	if err != nil {
		notifyStopping(err.Error())
		return err
	}
	err = runMember(ctx, m, cfg, log)
	if err != nil {
		notifyStopping(config.HideTokens(err.Error()))
	}
	if flags.EtcdFlags && errors.Is(err, muster.ErrRemoved) { // etcd exits with 0, so a unit with Restart=on-failure stays stopped
		log.Warn("the member was removed; to use this machine again, run `etcdctl member add`, and empty the data directory")
		return nil
	}
	return err
}

func (m *standalone) takeover(cfg *server.Config) takeover.Start {
	f := m.flags
	return takeover.Start{Node: &cfg.Node, EtcdFlags: f.EtcdFlags, WALDir: f.EtcdWALDir, ForceNew: f.EtcdForceNew, Log: m.log}
}

// responds returns an error if the node's event loop hangs.
func (m *standalone) responds(ctx context.Context) error {
	if srv := m.running.Load(); srv != nil {
		return srv.Alive(ctx)
	}
	return nil // the node is opening or repairing its files, which a restart would not speed up
}

func (m *standalone) prepare(*muster.Config) error {
	m.running.Store(nil)
	return nil
}

// supervise keeps systemd informed, and stops srv when a signal arrives.
func (m *standalone) supervise(ctx context.Context, srv *server.Server) (final bool, err error) {
	m.running.Store(srv)
	reporting, endReports := context.WithCancel(ctx)
	defer endReports()
	go report(reporting, srv, m.log, m.flags.EtcdFlags)
	select {
	case <-srv.Done():
		if err := srv.Err(); m.flags.EtcdFlags && (errors.Is(err, muster.ErrRemoved) || errors.Is(err, muster.ErrDisk)) {
			// Wait a second before exiting, as a removed etcd member does. kubeadm removes a member, empties its data
			// directory, and only then stops the kubelet. If the process exited at once, the kubelet would restart it
			// as a new node. ErrDisk counts too, because the node may notice its missing files before it learns of its
			// removal.
			select {
			case <-time.After(time.Second):
			case <-m.signals:
			}
		}
		return false, endError(srv)
	case <-m.signals:
	}
	endReports()
	m.log.Info("stopping; send the signal again to stop at once")
	notifyStopping("stopping: transferring leadership and finishing requests")
	return true, stop(ctx, srv, m.signals)
}

func (m *standalone) retries(err error, node *muster.Config) bool {
	if !keepsDefaultName(err, m.flags, *node) {
		return false
	}
	node.Name = etcdflags.DefaultMemberName
	m.log.Warn("this member keeps the name in its data directory; to choose a name, restore with --name",
		"name", node.Name)
	return true
}

// keepsDefaultName reports whether a start that failed with err should be retried under the name
// [etcdflags.DefaultMemberName]. That is the case if neither the restore nor the start had --name, because their
// defaults differ.
func keepsDefaultName(err error, flags *serveflags.Flags, node muster.Config) bool {
	if !errors.Is(err, muster.ErrData) || node.Name == etcdflags.DefaultMemberName || flags.HasName() {
		return false
	}
	return recovery.StoredName(node.DataDir) == etcdflags.DefaultMemberName
}
