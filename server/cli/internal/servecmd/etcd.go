package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/etcd/etcdflags"
)

// EtcdCommand is the hidden command behind `muster serve --etcd-flags`. It needs its own flag parser, because etcd
// allows single-dash flags, and some etcd flags share a name with a muster flag but take different values.
const EtcdCommand = "serve-etcd-flags"

// EtcdArgs replaces `serve --etcd-flags` in args by the name of the hidden command that implements it.
func EtcdArgs(args []string) []string {
	i := slices.Index(args, "--etcd-flags")
	if i < 1 || args[0] != "serve" {
		return args
	}
	return slices.Concat([]string{EtcdCommand}, args[1:i], args[i+1:])
}

// Program determines from the command line and the environment how messages should name settings and commands.
func Program(args []string, env map[string]string) wording.Program {
	switch {
	case slices.Index(EtcdArgs(args), EtcdCommand) == 0:
		return wording.EtcdFlags
	case InContainer(env):
		return wording.Container
	}
	return wording.Serve
}

// parseServe parses the arguments of `muster serve` without cobra, and applies the environment and the configuration
// file. If etcd is not nil, args are etcd's flags. The caller should log the result's notes as warnings. The flags are
// returned even with an error, so that the caller can log the error as they specify.
func parseServe(args []string, env map[string]string, etcd *containerSettings) (*serveflags.Flags, *etcdflags.Result, error) {
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	set.ParseErrorsAllowlist.UnknownFlags = true // serve has flags that don't configure the server
	flags, result := serveflags.New(set), &etcdflags.Result{}
	var err error
	if etcd != nil {
		flags.EtcdFlags, flags.LogFormat = true, "json"
	}
	if etcd == nil {
		err = config.FlagError(set.Parse(args))
	} else if result, err = etcd.Parse(args, set); err == nil {
		flags.LogRotation = result.LogRotation
		flags.Server.Auth.RootPassword = etcd.RootPassword // --root-password-file overrides it
		result.Configure(&flags.Server.Node)
		// As in etcd, a node may join only after `etcdctl member add`. Bitnami's image runs that command automatically,
		// so don't require it when replacing that image.
		flags.Server.Node.Policy.ListedOnly = !etcd.Bitnami
		result.Notes = slices.Concat(etcd.Notes, result.Notes)
	}
	warnings, loadErr := config.Load(set, env) // under etcd's flags, this loads the settings that etcd lacks
	if err = cmp.Or(err, loadErr); err != nil {
		return flags, nil, err
	}
	result.Notes = slices.Concat(warnings, result.Notes)
	return flags, result, nil
}

// isNewWithoutCluster reports whether the data directory doesn't exist, and no setting says how to find a cluster.
func isNewWithoutCluster(flags *serveflags.Flags) bool {
	cfg, err := flags.ServerConfig(nil) // serve reports the error
	_, statErr := os.Stat(cfg.Node.DataDir)
	return err == nil && errors.Is(statErr, os.ErrNotExist) && errors.Is(cfg.Node.Validate(), startup.ErrNoStartMode)
}

// ServeEtcd returns the command `muster serve --etcd-flags`.
func ServeEtcd(p *cmdline.Process) *cobra.Command {
	return &cobra.Command{
		Use: EtcdCommand, Hidden: true, DisableFlagParsing: true,
		Short: "serve --etcd-flags",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			run, discovery := serve, cmd.Context()
			args, onlyCheck := cutCheck(args, p.Env)
			if onlyCheck {
				defer func() { err = checkError(err) }()
				// A check must not register this node, so cancel discovery. A member that has run before doesn't need it.
				ended, end := context.WithCancel(discovery)
				end()
				run, discovery = check, ended
			}
			start, err := parseEtcd(workDirs(p.Env, isMounted), args, p.Env, isMounted)
			switch {
			case errors.Is(err, etcdflags.ErrHelp):
				return etcdflags.PrintHelp(p.Out)
			case errors.Is(err, etcdflags.ErrVersion):
				fmt.Fprintf(p.Out, "etcd Version: %s\nmuster Version: %s\n", server.EtcdVersion, muster.Version)
				return nil
			}
			if !onlyCheck {
				err = cmp.Or(err, logLikeEtcd(p, start.flags))
			}
			if err != nil {
				return explainVolume(p, err)
			}
			flags, result := start.flags, start.Result
			flags.EtcdWALDir = result.WALDir
			if result.Discover != nil {
				if err := result.Discover(discovery, func(text string) { fmt.Fprintln(p.Err, text) }); err != nil && onlyCheck {
					return errors.New("--check can't be used before the first start of a member that uses discovery")
				} else if err != nil {
					return err
				}
			}
			if result.NoCluster != nil && isNewWithoutCluster(flags) {
				return cmdline.Usagef("%w", result.NoCluster) // before anything creates the data directory
			}
			warnings := result.Notes
			if onlyCheck {
				flags.EtcdForceNew = result.ForceNew
			} else if warning, err := forceNewCluster(cmd.Context(), p, flags, result.ForceNew); err != nil {
				return explainVolume(p, err)
			} else if warning != "" {
				warnings = append(warnings, warning)
			}
			if len(result.Ignored) > 0 {
				warnings = append(warnings, "these flags of etcd have no effect: "+strings.Join(result.Ignored, " "))
			}
			if err = run(cmd.Context(), p, flags, warnings); result.NoCluster != nil && errors.Is(err, startup.ErrNoStartMode) {
				return cmdline.Usagef("%w", result.NoCluster)
			}
			return explainVolume(p, err)
		},
	}
}
