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

// serveRoot returns the command `muster` with only the subcommands that run a member. The other subcommands and
// their flags would take a fifth of an idle member's heap.
func serveRoot(p *cmdline.Process) *cobra.Command {
	root := emptyRoot()
	root.AddCommand(servecmd.Serve(p), servecmd.ServeEtcd(p))
	return root
}

// rootCommand returns the command `muster` with all subcommands.
func rootCommand(p *cmdline.Process) *cobra.Command {
	root, restore := emptyRoot(), backupcmd.Restore(p)
	if servecmd.InContainer(p.Env) {
		_ = restore.Flag("data-dir").Value.Set(servecmd.ContainerDataDir) // every string is valid
	}
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Run members:", []*cobra.Command{servecmd.Demo(p, runInDemo), servecmd.Serve(p), servecmd.ServeEtcd(p)}},
		{"Read and write keys:", []*cobra.Command{
			clustercmd.Del(p), clustercmd.Get(p), clustercmd.History(p), clustercmd.Lease(p), clustercmd.Lock(p), clustercmd.Put(p),
			clustercmd.Txn(p), clustercmd.Watch(p),
		}},
		{"Users and maintenance:", []*cobra.Command{
			clustercmd.Alarm(p), clustercmd.Auth(p), clustercmd.Compact(p), clustercmd.Du(p), clustercmd.Quota(p),
			clustercmd.Role(p), clustercmd.User(p),
		}},
		{"Inspect the cluster:", []*cobra.Command{
			clustercmd.Check(p), clustercmd.Console(p), servecmd.Healthcheck(p), clustercmd.Members(p), clustercmd.Plan(p),
			clustercmd.Status(p), clustercmd.Top(p), versionCommand(p), clustercmd.Why(p),
		}},
		{"Change the cluster:", []*cobra.Command{
			clustercmd.Approve(p), clustercmd.Leave(p), clustercmd.Pause(p), clustercmd.Policy(p),
			clustercmd.Promote(p), clustercmd.Remove(p), clustercmd.Resume(p), clustercmd.Transfer(p),
		}},
		{"Cluster tokens and certificates:", []*cobra.Command{clustercmd.Cert(p), clustercmd.Token(p)}},
		{"Backup, recovery and migration:", []*cobra.Command{
			recovercmd.AbandonGenesis(p), backupcmd.Backup(p), backupcmd.ExportEtcd(p), clustercmd.Migrate(p),
			recovercmd.Recover(p), restore, backupcmd.Snapshot(p),
		}},
	} {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, c := range group.commands {
			c.GroupID = group.title
			root.AddCommand(c)
		}
	}
	root.AddCommand(exitCodesTopic(), manCommand())
	eachCommand(root, declareChanges)
	return root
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
	root := rootCommand(p)
	root.SetArgs(args)
	cmd, err := root.ExecuteContextC(ctx)
	if err := cmdline.PrinterOf(cmd.Flags()).Finish(err); err != nil {
		p.PrintError(err)
	}
}
