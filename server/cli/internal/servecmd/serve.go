// Package servecmd implements the commands that run members: `muster serve` in all its modes, and `muster demo`.
// It also has `muster healthcheck`, which reads the command line of a running `muster serve`.
package servecmd

import (
	"context"
	"log/slog"
	"os/signal"
	"runtime/debug"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/recovery"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/config"
)

// Serve returns the command `muster serve`.
func Serve(p *cmdline.Process) *cobra.Command {
	var helpAll, onlyCheck bool
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run one member of a cluster",
		Long: `Run one member of a cluster.

  # One member on this machine, to try things out:
  muster serve --single

  # Three members with TLS. Create a cluster token, copy the file to all three machines,
  # and start each one with its own addresses and the same --seeds:
  muster token new > token
  muster serve --token-file token --listen 10.0.0.1:2379 --peer-listen 10.0.0.1:2380 \
      --seeds 10.0.0.1:2380,10.0.0.2:2380,10.0.0.3:2380

  # One more member:
  muster serve --token-file token --listen 10.0.0.4:2379 --peer-listen 10.0.0.4:2380 \
      --join-only --seeds 10.0.0.1:2380

  # Check a configuration, also beside the running member; the exit code is 0 or 2:
  muster serve --check --config /etc/muster/muster.yaml

SIGINT or SIGTERM stops the member, which stays in its cluster and finds it again at the next start.
Each flag is also a variable (MUSTER_PEER_LISTEN) and a key in the file of --config (peer-listen).
A flag overrides a variable, and a variable overrides the file.`,
		Args: cmdline.NoArgs,
	}
	flags := serveflags.New(cmd.Flags())
	cmd.Flags().BoolVar(&helpAll, "help-all", false, "list all flags, by topic")
	cmd.Flags().BoolVar(&onlyCheck, "check", false, "check the configuration as a start would, but start and change nothing")
	cmd.SetUsageFunc(func(c *cobra.Command) error { return serveflags.PrintUsage(c.OutOrStderr(), c.UseLine(), helpAll) })
	// The usual defaults of the name and the data directory depend on the host name, which changes with each container.
	node, inImage := &flags.Server.Node, InContainer(p.Env)
	if inImage {
		node.DataDir = ContainerDataDir
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if names := etcdVariables(p.Env); inImage && len(names) > 0 {
			return cmdline.Usagef("`muster serve` does not read %s: remove these variables, or use the command etcd",
				strings.Join(names, ", "))
		}
		if helpAll {
			return cmd.Help()
		}
		asked := onlyCheck || p.Env[checkVariable] == "true"
		warnings, err := config.Load(cmd.Flags(), p.Env)
		if err != nil {
			return cmdline.Usagef("%w", err)
		}
		if flags.EtcdFlags {
			return cmdline.Usagef("--etcd-flags works only on the command line: muster serve --etcd-flags, followed by etcd's flags")
		}
		if onlyCheck != asked { // as a setting, --check would make every start exit at once with success
			return cmdline.Usagef("--check is no setting: give it on the command line, or set %s=true", checkVariable)
		}
		if inImage && node.Name == "" {
			node.Name = recovery.StoredName(node.DataDir)
		}
		if onlyCheck {
			return checkError(explainVolume(p, check(cmd.Context(), p, flags, warnings)))
		}
		return explainVolume(p, serve(cmd.Context(), p, flags, warnings))
	}
	return cmd
}

// serve runs a server until it ends or receives a signal.
func serve(ctx context.Context, p *cmdline.Process, flags *serveflags.Flags, warnings []string) (err error) {
	log := p.Log
	if log == nil {
		var closeLog func()
		if log, closeLog, err = openLog(p, flags); err != nil {
			return err
		}
		defer closeLog()
	}
	log.Info("starting muster", "version", muster.Version,
		"peer_listen", flags.Server.Node.PeerListen, "client_listen", flags.Server.Listen)
	cfg, err := configure(ctx, flags, log, warnings)
	if err != nil {
		return err
	}
	// Unlocking the data directory restores the owner of the node's files. The server also writes files while the
	// directory is not locked, so restore their owner here.
	defer fsys.OwnerOf(fsys.OS, cfg.Node.DataDir).Keep(cfg.Node.DataDir, ballast.ServerDir)()
	defer func() { err = fsys.ExplainAccess(cfg.Node.DataDir, err) }()
	if p.Network != nil {
		cfg.Node.Network, private.Options(&cfg.Node).ClientNetwork = p.Network, p.Network
	}
	log = log.With("node", cfg.Node.Name)
	ignoreAuditSignals(cfg.Audit)
	cmdline.RaiseTimerSlack()
	if p.Env["GOMEMLIMIT"] == "" {
		debug.SetMemoryLimit(cmdline.CgroupLimit().GoLimit(cfg.CacheBytes, cfg.Limits.ResponseBytes))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if p.Env["GOGC"] == "" {
		cmdline.TuneGC(ctx)
	}
	cfg.Fatal = func(err error) {
		log.Error("the store failed", "err", err)
		p.Exit(int(cmdline.ExitDisk))
	}
	if flags.StatefulSet {
		return serveStatefulSet(ctx, p, cfg, flags, log)
	}
	return serveStandalone(ctx, p, cfg, flags, log)
}

// configure logs the warnings, and returns the configuration that the flags describe.
func configure(ctx context.Context, flags *serveflags.Flags, log *slog.Logger, warnings []string) (server.Config, error) {
	for _, w := range warnings {
		log.Warn(w)
	}
	cfg, err := flags.ServerConfig(log)
	if err != nil {
		return cfg, cmdline.Usagef("%w", err)
	}
	if err := flags.CheckHostName(cfg.Node.DataDir); err != nil {
		return cfg, err
	}
	// server.Start checks this too, but the modes of serve write to the directory before they call it.
	return cfg, snapshot.CheckServer(ctx, cfg.Node.DataDir)
}

// ignoreAuditSignals keeps signals related to the audit log from killing the member: SIGPIPE when the reader of
// standard output exits, and SIGHUP from log rotation scripts.
func ignoreAuditSignals(audit server.Audit) {
	switch audit.File {
	case "":
	case "-":
		signal.Ignore(syscall.SIGPIPE)
	default:
		signal.Ignore(syscall.SIGHUP)
	}
}
