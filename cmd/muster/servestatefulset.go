package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/cmd/muster/internal/serveflags"
	"github.com/musterhq/muster/cmd/muster/internal/statefulset"
	"github.com/musterhq/muster/server"
)

// serveStatefulSet runs a server as a pod of a StatefulSet until it fails or receives a
// signal. A member that was removed joins again if the StatefulSet includes its pod.
func (a *app) serveStatefulSet(ctx context.Context, cfg server.Config, flags *serveflags.Flags, log *slog.Logger) error {
	pod, err := statefulset.New(cfg.Node, flags.ZoneLabel, a.env, log)
	if err != nil {
		return exit.Usagef("--statefulset: %w", err)
	}
	pod.ClusterTokenCopy = flags.StatefulSetTokenFile()
	signals, ignoreSignals := a.stopSignals(nil)
	defer ignoreSignals()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-signals:
			cancel()
		case <-ctx.Done():
		}
	}()
	for removed := false; ; {
		settings, ok := pod.Prepare(ctx)
		if !ok {
			return nil
		}
		if removed {
			if err := pod.SetDataAside(); err != nil {
				return fmt.Errorf("rename the data directory of the removed member: %w", err)
			}
		}
		if err := pod.SaveToken(settings); err != nil {
			return err
		}
		cfg.Node = pod.Config(settings)
		srv, err := server.Start(context.WithoutCancel(ctx), cfg)
		if err == nil {
			log.Info("node started", "addr", srv.PeerAddr(), "client_addr", srv.ClientAddr(), "data_dir", cfg.Node.DataDir)
			err = a.runPod(ctx, pod, srv, settings)
		}
		if removed = errors.Is(err, muster.ErrRemoved); removed {
			pod.DeleteToken()
		}
		if !removed && !errors.Is(err, statefulset.ErrRestart) && !errors.Is(err, muster.ErrNeedsRepair) {
			return err
		}
		log.Info("node stopped", "reason", err)
	}
}

// runPod calls pod.Run, and returns when srv has stopped. It stops srv when ctx ends.
func (a *app) runPod(ctx context.Context, pod *statefulset.Pod, srv *server.Server, settings statefulset.Settings) error {
	running, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	go func() {
		<-srv.Done()
		cancel()
	}()
	defer context.AfterFunc(ctx, func() {
		pod.BeforeStop(running, srv, settings)
		cancel()
	})()
	err := pod.Run(running, srv, settings)
	if srv.Err() != nil {
		return endError(srv)
	}
	defer time.AfterFunc(stopTime+closeTime, func() { a.exitLate(srv) }).Stop()
	return errors.Join(err, stop(context.WithoutCancel(ctx), srv, nil))
}
