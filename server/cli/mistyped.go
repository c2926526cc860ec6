package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server/internal/config"
)

// harmless lists the names of commands, at any level, that change nothing in a cluster. Only they
// are suggested for a mistyped command, because users run a suggestion without reading its help.
var harmless = []string{
	"check", "completion", "console", "demo", "du", "get", "healthcheck", "help", "history", "inspect", "list", "members",
	"plan", "policy", "save", "serve", "status", "timetolive", "top", "verify", "version", "watch", "why",
}

// etcdctlCommands says what to use in place of each etcdctl command that muster lacks. It names only commands that
// change nothing, because users may run them without reading their help.
var etcdctlCommands = map[string]string{
	"defrag":      "muster frees the space after a compaction by itself, and needs no defrag",
	"downgrade":   "to go back to etcd, run `muster snapshot save`, and restore the file with etcdutl",
	"elect":       "use `etcdctl elect`, which works with muster",
	"endpoint":    "`muster status` shows all members, and `muster check` checks them",
	"make-mirror": "use `etcdctl make-mirror`, which works with muster; to keep the revisions, see `muster help migrate`",
	"member":      "`muster members` lists the members; to add one, see `muster help serve`",
	"move-leader": "see `muster help transfer`",
}

// checkCommand returns an error if args name an unknown command or help topic, or lack a required subcommand. In these
// cases cobra would print the help and report success. It also returns the last command that it recognized.
func checkCommand(root *cobra.Command, args []string) (*cobra.Command, error) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	eachCommand(root, (*cobra.Command).InitDefaultHelpFlag) // so that Find knows that the flag has no value
	root.InitDefaultVersionFlag()
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		return root, nil
	}
	cmd, rest, _ := root.Find(args) // an unknown command stays in rest
	topic := cmd.Name() == "help"
	if topic {
		cmd, rest, _ = root.Find(rest)
	}
	if !topic && cmd.Name() == "lock" {
		return cmd, checkLockFlags(cmd, rest)
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	help := flags.BoolP("help", "h", false, "")
	flags.BoolP("version", "v", false, "")
	if flags.Parse(rest) != nil {
		return cmd, nil // cobra reports the flag
	}
	words := flags.Args()
	switch {
	case len(words) == 0 && isGroup(cmd) && cmd != root && !topic && !*help:
		return cmd, fmt.Errorf("a command is missing after %q", cmd.CommandPath())
	case len(words) == 0:
	case topic, !cmd.Runnable(), cmd.HasSubCommands() && cmd.ValidateArgs(words) != nil:
		return cmd, unknownCommand(cmd, words[0])
	}
	return cmd, nil
}

// checkLockFlags returns an error if, without "--", a flag follows the name of the program that `muster lock` runs. The
// flag could be meant for either, and cobra would silently remove it from the program's arguments.
func checkLockFlags(lock *cobra.Command, args []string) error {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.AddFlagSet(lock.Flags())
	flags.AddFlagSet(lock.InheritedFlags())
	afterProgram := func() bool { return flags.NArg() > 1 }
	err := flags.ParseAll(args, func(*pflag.Flag, string) error {
		if afterProgram() {
			return errors.ErrUnsupported
		}
		return nil
	})
	if err != nil && afterProgram() {
		return fmt.Errorf("a flag follows the command %q; put muster's flags first, and -- before the command", flags.Arg(1))
	}
	return nil // cobra reports other errors
}

// eachCommand calls f for cmd and all commands below it.
func eachCommand(cmd *cobra.Command, f func(*cobra.Command)) {
	f(cmd)
	for _, sub := range cmd.Commands() {
		eachCommand(sub, f)
	}
}

// isGroup reports whether cmd only holds other commands.
func isGroup(cmd *cobra.Command) bool { return cmd.HasSubCommands() && !cmd.Runnable() }

// unknownCommand returns the error for a name that is not a subcommand of parent.
func unknownCommand(parent *cobra.Command, name string) error {
	err := fmt.Errorf("unknown command %q for %q", name, parent.CommandPath())
	if instead, ok := etcdctlCommands[name]; ok && !parent.HasParent() {
		return fmt.Errorf("%w; %s", err, instead)
	}
	var all, candidates []string
	for _, sub := range parent.Commands() {
		if sub.Hidden {
			continue
		}
		all = append(all, sub.Name())
		if isGroup(sub) || slices.Contains(harmless, sub.Name()) {
			candidates = append(candidates, sub.Name())
		}
	}
	similar := config.Closest(strings.ToLower(name), all)
	if i := slices.IndexFunc(candidates, func(c string) bool { return name != "" && strings.HasPrefix(c, name) }); i >= 0 {
		similar = candidates[i]
	}
	if slices.Contains(candidates, similar) {
		return fmt.Errorf("%w; did you mean `%s %s`?", err, parent.CommandPath(), similar)
	}
	return err
}

// suggestFlag adds the most similar flag to the error about an unknown one.
func suggestFlag(cmd *cobra.Command, err error) error {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return config.FlagError(err)
	}
	// etcd also accepts its flags with one dash, which pflag takes for a group of shorthands.
	name, _, _ := strings.Cut(cmp.Or(unknown.GetSpecifiedShortnames(), unknown.GetSpecifiedName()), "=")
	if config.IsEtcdSetting(cmd.Flags(), name) {
		return fmt.Errorf("unknown flag: --%s, which is etcd's; to use etcd's flags, add --etcd-flags. %s", name, config.EtcdNamesHint)
	}
	var known []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) { known = append(known, f.Name) })
	if similar := config.Closest(unknown.GetSpecifiedName(), known); similar != "" {
		return fmt.Errorf("%w; did you mean --%s?", err, similar)
	}
	return err
}
