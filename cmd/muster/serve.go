package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/config"
	"github.com/musterhq/muster/cmd/muster/internal/etcddata"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/cmd/muster/internal/logging"
	"github.com/musterhq/muster/cmd/muster/internal/memory"
	"github.com/musterhq/muster/cmd/muster/internal/serveflags"
	"github.com/musterhq/muster/cmd/muster/internal/systemd"
	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/storage/diskio"
	"github.com/musterhq/muster/server"
)

func (a *app) serveCommand() *cobra.Command {
	var helpAll bool
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run one member of a cluster",
		Long: `Run one member of a cluster until it receives SIGINT or SIGTERM. It then transfers
leadership to another member, and remains a member of the cluster.

A new node needs to know how to find its cluster: give it --single, --seeds,
--expect or --join-only. A node that is a member already finds its cluster again
by its data directory.

Each flag can also be set by an environment variable (MUSTER_PEER_LISTEN for
--peer-listen), or in the YAML file that --config names (peer-listen: ...). The
command line has priority over the environment, and the environment over the file.

` + "`muster help exit-codes`" + ` lists the exit codes.`,
		Args: noArgs,
	}
	flags := serveflags.New(cmd.Flags())
	cmd.Flags().BoolVar(&helpAll, "help-all", false, "list all flags")
	cmd.SetUsageFunc(func(c *cobra.Command) error { return serveflags.PrintUsage(c.OutOrStderr(), c.UseLine(), helpAll) })
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if helpAll {
			return cmd.Help()
		}
		warnings, err := config.Load(cmd.Flags(), a.env)
		if err != nil {
			return exit.Usagef("%w", err)
		}
		if flags.EtcdFlags {
			return exit.Usagef("--etcd-flags works only on the command line: muster serve --etcd-flags, followed by etcd's flags")
		}
		return a.serve(cmd.Context(), flags, warnings)
	}
	return cmd
}

// serve runs a server until it ends or receives a signal.
func (a *app) serve(ctx context.Context, flags *serveflags.Flags, warnings []string) error {
	out, closeLog, err := logging.Open(flags.LogOutputs, unchecked(a.out), a.err)
	if err != nil {
		return exit.Usagef("%w", err)
	}
	defer closeLog()
	log, err := logging.New(flagNameWriter{out}, flags.LogLevel, flags.LogFormat)
	if err != nil {
		return exit.Usagef("%w", err)
	}
	for _, w := range warnings {
		log.Warn(w)
	}
	cfg, err := flags.ServerConfig(log)
	if err != nil {
		return exit.Usagef("%w", err)
	}
	if a.network != nil {
		cfg.Node.Network = a.network
	}
	log = log.With("node", cfg.Node.Name)
	ignoreAuditSignals(cfg.Audit)
	if a.env["GOMEMLIMIT"] == "" {
		debug.SetMemoryLimit(memory.CgroupLimit().GoLimit(cfg.CacheBytes, cfg.Limits.ResponseBytes))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if a.env["GOGC"] == "" {
		memory.TuneGC(ctx)
	}
	cfg.Fatal = func(err error) {
		log.Error("the store failed", "err", err)
		a.exit(int(exit.Disk))
	}
	if flags.StatefulSet {
		return a.serveStatefulSet(ctx, cfg, flags, log)
	}
	var running atomic.Pointer[server.Server]
	signals, ignoreSignals := a.stopSignals(func() { a.exitLate(running.Load()) })
	defer ignoreSignals()
	manager, err := systemd.FromEnvironment()
	if err != nil {
		log.Warn("can't send all notifications to systemd", "err", err)
	}
	responds := func(ctx context.Context) error {
		if srv := running.Load(); srv != nil {
			return srv.Alive(ctx)
		}
		return nil // the node is opening or repairing its files, which a restart would not speed up
	}
	go manager.KeepAlive(ctx, aliveness(responds, func() { tryWrite(cfg.Node.DataDir) }))
	start := etcddata.Start{Node: &cfg.Node, EtcdFlags: flags.EtcdFlags, WALDir: flags.EtcdWALDir, Log: log}
	switch err := cancelOnSignal(ctx, signals, func(ctx context.Context) error { return etcddata.Prepare(ctx, start) }); {
	case errors.Is(err, errSignal):
		log.Info("stopped before the node has started; the next start repeats an unfinished import")
		_ = manager.Stopping("stopped before the node has started")
		return nil
	case err != nil:
		_ = manager.Stopping(err.Error())
		return err
	}
	if flags.EtcdExisting {
		forbidFounding(&cfg.Node) // after the import, which may turn an empty node into a restored one
	}
	for {
		running.Store(nil)
		srv, err := startServer(ctx, cfg, log)
		if keepsDefaultName(err, flags, cfg.Node) {
			log.Warn("this member keeps the name in its data directory; to choose a name, restore with --name", "name", etcdMemberName)
			cfg.Node.Name = etcdMemberName
			continue
		}
		if err == nil {
			running.Store(srv)
			err = supervise(ctx, srv, manager, signals, log)
		}
		switch {
		case err == nil:
			log.Info("stopping; send the signal again to stop at once")
			_ = manager.Stopping("stopping: transferring leadership and finishing requests")
			return stop(ctx, srv, signals)
		case !errors.Is(err, muster.ErrNeedsRepair):
			_ = manager.Stopping(withFlagNames(err.Error()))
			return err
		}
		log.Warn("restarting the node to repair its data")
	}
}

// startServer starts a server, and adds hints to common errors.
func startServer(ctx context.Context, cfg server.Config, log *slog.Logger) (*server.Server, error) {
	srv, err := server.Start(ctx, cfg)
	switch {
	case errors.Is(err, muster.ErrNoWay):
		return nil, exit.WithHint(err, "To try muster on this machine, run `muster demo`.")
	case errors.Is(err, address.ErrInUse):
		return nil, exit.WithHint(err, "Another program uses this port; perhaps this node is running already. "+
			"--listen sets the address\nfor clients, --peer-listen the address for other members.")
	case diskio.IsFull(err):
		return nil, exit.WithHint(err, "The disk has no free space, or no free inodes: `df` and `df -i` show which. "+
			"Delete files outside\nthe data directory, or enlarge the disk, and start again. Acknowledged writes are kept.")
	case err != nil:
		return nil, err
	}
	log.Info("node started", "addr", srv.PeerAddr(), "client_addr", srv.ClientAddr(), "data_dir", cfg.Node.DataDir)
	return srv, nil
}

// supervise keeps systemd informed about a running server. It returns nil when a signal arrives, or
// the reason for which the server has ended.
func supervise(ctx context.Context, srv *server.Server, manager *systemd.Notifier, signals <-chan struct{}, log *slog.Logger) error {
	reporting, endReports := context.WithCancel(ctx)
	defer endReports()
	go report(reporting, manager, srv, log)
	select {
	case <-srv.Done():
		return endError(srv)
	case <-signals:
		return nil
	}
}

// stop stops a server. If another signal arrives, it doesn't wait for the end.
func stop(ctx context.Context, srv *server.Server, signals <-chan struct{}) error {
	stopped := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(ctx, stopTime)
		defer cancel()
		stopped <- srv.Stop(ctx)
	}()
	select {
	case err := <-stopped:
		return err
	case <-signals:
		return errors.New("stopped at once, because a second signal arrived")
	}
}

// endError returns why a server ended without a signal.
func endError(srv *server.Server) error {
	err := srv.Err()
	switch {
	case err == nil:
		return errors.New("the node stopped without an error")
	case errors.Is(err, muster.ErrRemoved):
		return exit.WithHint(err, "Its data directory can't be used again. "+
			"To use this machine for a new member, start it with an empty data directory and --join-only.\n"+
			"With --etcd-flags, first add the member with `etcdctl member add`.")
	}
	err = fmt.Errorf("the node stopped: %w", err)
	if why := srv.Why(); errors.Is(err, muster.ErrDisk) && len(why) > 0 {
		return exit.WithHint(err, "What to do: "+why[0].WayOut)
	}
	return err
}
