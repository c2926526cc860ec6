package servecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/startup"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/serveflags"
	"github.com/musterhq/muster/server/internal/etcd/takeover"
)

// checkVariable, if set to "true", acts like --check, but the check doesn't switch to the owner of the data directory.
// It is for checking a service's own command line, which may be a shell command that passes on no extra argument.
const checkVariable = "MUSTER_CHECK"

// check is [serve] for `muster serve --check`. It performs a start as a dry run.
func check(ctx context.Context, p *cmdline.Process, flags *serveflags.Flags, warnings []string) error {
	log, err := flags.NewLogger(p.Err)
	if err != nil {
		return err
	}
	if flags.StatefulSet {
		return errors.New("--check can't be used with --statefulset, because a pod takes some settings from Kubernetes")
	}
	// Root can read files that the member can't, so check as the user who runs the member.
	_, dir, _ := serveflags.Defaults(flags.Server.Node.Name, flags.Server.Node.DataDir) // configure reports the error
	var owner fsys.Owner
	if p.Env[checkVariable] != "true" {
		owner = fsys.OwnerOf(fsys.OS, dir)
	}
	if user, err := owner.Become(); err != nil {
		return fmt.Errorf("check as user %s, who owns %s: %w", user, dir, err)
	} else if user != "" {
		log.Info("checking as the owner of the data directory", "user", user)
		if err := checkConfigFile(flags.ConfigFile(), log); err != nil {
			return err
		}
	}
	if err := cmdline.CheckLog(flags.LogOutputs, flags.LogRotation); err != nil {
		return err
	}
	cfg, err := configure(ctx, flags, log, warnings)
	if err == nil {
		err = dryRun(ctx, cfg, flags, log)
	}
	if !errors.Is(err, startup.ErrDryRun) {
		return fsys.ExplainAccess(dir, err)
	}
	fmt.Fprintln(p.Out, "the configuration is valid")
	return nil
}

// checkConfigFile returns an error if this user can't read the configuration file, which root has loaded. A file in a
// private directory gets only a warning, because tools such as Ansible check a new file there before they install it.
func checkConfigFile(path string, log *slog.Logger) error {
	if path == "" {
		return nil
	}
	if _, err := os.Stat(path); err != nil {
		log.Warn("this user can't reach the configuration file where it is now", "err", err)
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("configuration file: %w", err)
	}
	return f.Close()
}

// dryRun is [serveStandalone] for a dry run. It returns [startup.ErrDryRun] if it finds no fault.
func dryRun(ctx context.Context, cfg server.Config, flags *serveflags.Flags, log *slog.Logger) error {
	private.Options(&cfg.Node).DryRun = true
	m := &standalone{flags: flags, log: log}
	if err := takeover.Prepare(ctx, m.takeover(&cfg)); err != nil {
		return err
	}
	return runMember(ctx, m, cfg, log)
}

// checkError wraps err with the exit code of a failed check, whatever code a start would exit with. Nil stays nil.
func checkError(err error) error {
	if err == nil {
		return nil
	}
	failed := &cmdline.ExitError{Err: err, Code: cmdline.ExitUsage}
	if own, ok := errors.AsType[*cmdline.ExitError](err); ok {
		failed.Hint = own.Hint
	}
	return failed
}

// cutCheck returns args without the flag --check, and reports whether args or env ask for a check.
func cutCheck(args []string, env map[string]string) (rest []string, found bool) {
	rest = slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return arg == "--check" || arg == "--check=true" })
	return rest, len(rest) < len(args) || env[checkVariable] == "true"
}
