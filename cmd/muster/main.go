// Command muster runs a member of a cluster, or a whole cluster to try things out, and
// sends requests to running members.
//
// Each command, or group of small commands, has its own file. What they share is in the
// packages below internal.
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/grpclog"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/config"
	"github.com/musterhq/muster/cmd/muster/internal/container"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/address"
)

func main() {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		// gRPC's own log has a line for each client that disconnects.
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	}
	a := &app{in: os.Stdin, out: os.Stdout, err: os.Stderr, env: config.Environment(os.Environ()), exit: os.Exit}
	os.Exit(int(a.runAs(os.Args[0], os.Args[1:])))
}

// app is the program. Tests replace its input, output and environment.
type app struct {
	in       io.Reader
	out, err io.Writer
	env      map[string]string
	exit     func(code int)
	signals  chan os.Signal // if not nil, replaces the signals of the operating system
	network  muster.Network // if not nil, replaces the network of the operating system
}

// run executes a command line.
func (a *app) run(args []string) exit.Code {
	out := newCheckedOutput(unchecked(a.out))
	defer out.cancel(nil)
	a.out, args = out, client.WithSwitchValues(etcdArgs(args))
	root := a.rootCommand()
	parsed := false // flags and arguments are correct
	root.PersistentPreRun = func(*cobra.Command, []string) { parsed = true }
	root.SetArgs(args)
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	cmd, err := checkCommand(root, args)
	if err == nil {
		cmd, err = root.ExecuteContextC(address.WithHost(out.ctx, a.network))
	}
	if err = out.check(err); err == nil {
		return exit.OK
	}
	a.printError(err)
	if parsed || exit.CodeOf(err) == exit.Output {
		return exit.CodeOf(err)
	}
	fmt.Fprintf(a.err, "Run `%s --help` for the usage.\n", cmd.CommandPath())
	return exit.Usage
}

// printError prints an error, and the hint that belongs to it.
func (a *app) printError(err error) {
	text := withFlagNames(strings.TrimSpace(err.Error()))
	fmt.Fprintf(a.err, "muster: %s\n", escapeLines(text, "        "))
	if e, ok := errors.AsType[*exit.Error](err); ok && e.Hint != "" {
		fmt.Fprintln(a.err, escapeLines(e.Hint, ""))
	}
}

func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "A replicated key-value store that manages its own members",
		Long: `muster runs a replicated key-value store that speaks the etcd v3 API. Its members
find each other, form a cluster, and replace members that fail.

  muster demo                       run three members on this machine, to try things out
  muster serve --single             start a cluster of one member; others can join it
  muster serve --seeds a:2380,b:2380,c:2380
                                    start one of three members that form a cluster`,
		Version:       muster.Version,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetFlagErrorFunc(suggestFlag)
	root.SetUsageFunc(printUsage)
	serve, restore := a.serveCommand(), a.restoreCommand()
	if container.Inside(a.env) {
		a.adaptToImage(serve, restore)
	}
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Run members:", []*cobra.Command{a.demoCommand(), serve, a.serveEtcdCommand()}},
		{"Read and write keys:", []*cobra.Command{
			a.delCommand(), a.getCommand(), a.leaseCommand(), a.lockCommand(), a.putCommand(), a.txnCommand(), a.watchCommand(),
		}},
		{"Users and maintenance:", []*cobra.Command{
			a.alarmCommand(), a.authCommand(), a.compactCommand(), a.roleCommand(), a.userCommand(),
		}},
		{"Inspect the cluster:", []*cobra.Command{
			a.healthcheckCommand(), a.membersCommand(), a.planCommand(), a.statusCommand(), a.versionCommand(), a.whyCommand(),
		}},
		{"Change the cluster:", []*cobra.Command{
			a.approveCommand(), a.leaveCommand(), a.pauseCommand(), a.policyCommand(),
			a.promoteCommand(), a.removeCommand(), a.resumeCommand(), a.transferCommand(),
		}},
		{"Tokens and certificates:", []*cobra.Command{a.certCommand(), a.tokenCommand()}},
		{"Backup, recovery and migration:", []*cobra.Command{
			a.abandonCommand(), a.backupCommand(), a.migrateCommand(), a.recoverCommand(), restore, a.snapshotCommand(),
		}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, c := range group.commands {
			c.GroupID = group.title
			root.AddCommand(c)
		}
	}
	root.AddCommand(exitCodesTopic(), manCommand())
	return root
}

// noArgs refuses arguments.
var noArgs = wantArgs(0, 0)

// wantArgs returns a validator that requires the number of positional arguments to be in
// the range [least, most].
func wantArgs(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > most {
			return fmt.Errorf("unexpected argument %q; the usage is: %s", args[most], cmd.UseLine())
		}
		if len(args) < least {
			return fmt.Errorf("an argument is missing; the usage is: %s", cmd.UseLine())
		}
		return nil
	}
}

func exitCodesTopic() *cobra.Command {
	text := "The exit codes of muster, for scripts:\n"
	for code, meaning := range exit.Meanings {
		text += fmt.Sprintf("\n  %d  %s", code, meaning)
	}
	return &cobra.Command{Use: "exit-codes", Short: "List the exit codes, for scripts", Long: text}
}

// printUsage prints cobra's usage text, with the descriptions of flags wrapped.
//
// A usage template could do the same. But if a program executes any template, the linker
// keeps all exported methods, which adds more than 4 MB to the released binary.
func printUsage(cmd *cobra.Command) error {
	out := cmd.OutOrStderr()
	var buf strings.Builder
	cmd.SetOut(&buf)
	defer cmd.SetOut(out)
	if err := new(cobra.Command).UsageFunc()(cmd); err != nil {
		return err
	}
	text := buf.String()
	for _, flags := range []*pflag.FlagSet{cmd.LocalFlags(), cmd.InheritedFlags()} {
		text = strings.Replace(text, flags.FlagUsages(), flags.FlagUsagesWrapped(100), 1)
	}
	fmt.Fprint(out, text)
	return nil
}
