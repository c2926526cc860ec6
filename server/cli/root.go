package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/clustercmd"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
	"github.com/musterhq/muster/server/cli/internal/servecmd"
)

// emptyRoot returns the command `muster` without subcommands.
func emptyRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "muster",
		Short: "A replicated key-value store that manages its own members",
		Long: `muster runs a replicated key-value store that speaks the etcd v3 API. Its members
find each other, form a cluster, and replace members that fail.

  muster demo                       run three members on this machine, to try things out
  muster serve --single             start a cluster of one member; others can join it
  muster serve --token-file token --peer-listen a:2380 --seeds a:2380,b:2380,c:2380
                                    start one of three members that form a cluster`,
		Version:       muster.Version,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.SetFlagErrorFunc(suggestFlag)
	root.SetUsageFunc(printUsage)
	return root
}

// newCommand builds a command with its flags and subcommands.
type newCommand func(*cmdline.Process) *cobra.Command

// commandGroup is a section of the help.
type commandGroup struct {
	title    string
	commands map[string]newCommand // by name
}

// commandGroups lists the subcommands of `muster`. The first three groups have those that most operators need.
func commandGroups() []commandGroup {
	return []commandGroup{
		{"Start a cluster:", map[string]newCommand{
			"cert": clustercmd.Cert, "demo": demoCommand, "serve": servecmd.Serve, servecmd.EtcdCommand: servecmd.ServeEtcd,
			"token": clustercmd.Token,
		}},
		{"Operate it:", map[string]newCommand{
			"backup": backupcmd.Backup, "check": clustercmd.Check, "console": clustercmd.Console, "recover": recovercmd.Recover,
			"remove": clustercmd.Remove, "restore": restoreCommand, "snapshot": backupcmd.Snapshot, "status": clustercmd.Status,
			"why": clustercmd.Why,
		}},
		{"Read and write keys:", map[string]newCommand{
			"del": clustercmd.Del, "get": clustercmd.Get, "put": clustercmd.Put, "watch": clustercmd.Watch,
		}},
		{"Users and roles:", map[string]newCommand{"auth": clustercmd.Auth, "role": clustercmd.Role, "user": clustercmd.User}},
		{"History, leases, locks and transactions:", map[string]newCommand{
			"history": clustercmd.History, "lease": clustercmd.Lease, "lock": clustercmd.Lock, "txn": clustercmd.Txn,
		}},
		{"Space and load:", map[string]newCommand{
			"alarm": clustercmd.Alarm, "compact": clustercmd.Compact, "du": clustercmd.Du, "quota": clustercmd.Quota,
			"top": clustercmd.Top,
		}},
		{"Control the membership yourself:", map[string]newCommand{
			"abandon-genesis": recovercmd.AbandonGenesis, "approve": clustercmd.Approve, "leave": clustercmd.Leave,
			"members": clustercmd.Members, "pause": clustercmd.Pause, "plan": clustercmd.Plan, "policy": clustercmd.Policy,
			"promote": clustercmd.Promote, "resume": clustercmd.Resume, "transfer": clustercmd.Transfer,
		}},
		{"Move from etcd, and back:", map[string]newCommand{"export-etcd": backupcmd.ExportEtcd, "migrate": clustercmd.Migrate}},
		{"Check one member:", map[string]newCommand{"healthcheck": servecmd.Healthcheck, "version": versionCommand}},
	}
}

// rootCommand returns the `muster` command that will run args. If args begin with the name of a subcommand, only that
// subcommand is built. Building all of them would slow down each run, and take a fifth of an idle member's heap.
func rootCommand(p *cmdline.Process, args ...string) *cobra.Command {
	root, groups := emptyRoot(), commandGroups()
	defer eachCommand(root, declareChanges)
	for _, group := range groups {
		if len(args) > 0 && group.commands[args[0]] != nil {
			root.AddCommand(group.commands[args[0]](p))
			return root
		}
	}
	for _, group := range groups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, build := range group.commands { // cobra sorts them
			c := build(p)
			c.GroupID = group.title
			root.AddCommand(c)
		}
	}
	root.AddCommand(exitCodesTopic(), manCommand())
	return root
}

func demoCommand(p *cmdline.Process) *cobra.Command { return servecmd.Demo(p, runInDemo) }

func restoreCommand(p *cmdline.Process) *cobra.Command {
	restore := backupcmd.Restore(p)
	if servecmd.InContainer(p.Env) {
		_ = restore.Flag("data-dir").Value.Set(servecmd.ContainerDataDir) // every string is valid
	}
	return restore
}

func exitCodesTopic() *cobra.Command {
	text := "The exit codes of muster, for scripts:\n"
	for code, meaning := range cmdline.ExitMeanings {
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

// runInDemo runs a command that was typed in the demo. The environment is not passed on: its
// endpoints and credentials are for another cluster.
func runInDemo(ctx context.Context, out io.Writer, args []string) {
	// `put KEY -` reads its value from standard input. Supply "-" there, so that it stores a literal dash.
	p := &cmdline.Process{In: strings.NewReader("-"), Out: out, Err: out}
	root := rootCommand(p, args...)
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err := cmdline.PrinterOf(cmd.Flags()).Finish(err); err != nil {
		p.PrintError(err)
	}
}
