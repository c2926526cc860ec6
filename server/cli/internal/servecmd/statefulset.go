package servecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/cli/internal/statefulset"
)

// inPod is the [mode] of a member in a pod of a StatefulSet.
type inPod struct {
	proc        *cmdline.Process
	pod         *statefulset.Pod
	log         *slog.Logger
	untilSignal context.Context

	settings statefulset.Settings // of the latest start
	removed  bool                 // the data directory is that of a removed member
}

// serveStatefulSet runs a server as a pod of a StatefulSet until it fails or receives a
// signal. A member that was removed joins again if the StatefulSet includes its pod.
func serveStatefulSet(ctx context.Context, p *cmdline.Process, cfg server.Config, flags *serveflags.Flags, log *slog.Logger) error {
	pod, err := statefulset.New(cfg.Node, flags.ZoneLabel, p.Env, log)
	if err != nil {
		return cmdline.Usagef("%s: %w", wording.Name("{--statefulset}"), err)
	}
	pod.ClusterTokenCopy, pod.AutoRestore = flags.StatefulSetTokenFile(), cfg.Backup.AutoRestore
	signals, ignoreSignals := stopSignals(p, nil)
	defer ignoreSignals()
	untilSignal, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-signals:
			cancel()
		case <-untilSignal.Done():
		}
	}()
	return runMember(context.WithoutCancel(ctx), &inPod{proc: p, pod: pod, log: log, untilSignal: untilSignal}, cfg, log)
}

// prepare waits until the StatefulSet includes the pod, and takes the configuration from Kubernetes.
func (m *inPod) prepare(node *muster.Config) error {
	settings, ok := m.pod.Prepare(m.untilSignal)
	if !ok {
		return errSignal
	}
	if m.removed {
		if err := m.pod.SetDataAside(); err != nil {
			return fmt.Errorf("rename the data directory of the removed member: %w", err)
		}
		m.removed = false
	}
	m.settings, *node = settings, m.pod.Config(settings)
	return m.pod.SaveToken(settings)
}

// supervise keeps the cluster's membership in step with the StatefulSet while srv runs. After a signal, it stops srv as
// soon as the other members don't need it.
//
// It returns final == false even after a signal, so that the caller still cleans up if the member was removed. The
// caller's restart loop then ends in prepare, which sees the signal.
func (m *inPod) supervise(ctx context.Context, srv *server.Server) (final bool, err error) {
	settings := m.settings // BeforeStop may still run during the next start
	running, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		<-srv.Done()
		cancel()
	}()
	defer context.AfterFunc(m.untilSignal, func() {
		m.pod.BeforeStop(running, srv, settings)
		cancel()
	})()
	err = m.pod.Run(running, srv, settings)
	if srv.Err() != nil {
		return false, endError(srv)
	}
	defer time.AfterFunc(stopTime+closeTime, func() { exitLate(m.proc, srv) }).Stop()
	return false, errors.Join(err, stop(ctx, srv, nil))
}

func (m *inPod) retries(err error, _ *muster.Config) bool {
	switch {
	case errors.Is(err, muster.ErrRemoved):
		m.removed = true
		m.pod.DeleteToken()
	case !errors.Is(err, statefulset.ErrRestart):
		return false
	}
	m.log.Info("node stopped", "reason", err)
	return true
}
