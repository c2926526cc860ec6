package cli

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/authcmd"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/consolecmd"
	"github.com/musterhq/muster/server/cli/internal/container"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/keycmd"
	"github.com/musterhq/muster/server/cli/internal/membercmd"
	"github.com/musterhq/muster/server/cli/internal/migratecmd"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/recovercmd"
	"github.com/musterhq/muster/server/cli/internal/restorecmd"
	"github.com/musterhq/muster/server/cli/internal/servecmd"
	"github.com/musterhq/muster/server/cli/internal/snapshotcmd"
	"github.com/musterhq/muster/server/cli/internal/spacecmd"
	"github.com/musterhq/muster/server/cli/internal/statuscmd"
	"github.com/musterhq/muster/server/cli/internal/trustcmd"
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
  muster serve --seeds a:2380,b:2380,c:2380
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
func serveRoot(p *process.Process) *cobra.Command {
	root := emptyRoot()
	root.AddCommand(servecmd.Serve(p), servecmd.ServeEtcd(p))
	return root
}

// rootCommand returns the command `muster` with all subcommands.
func rootCommand(p *process.Process) *cobra.Command {
	root, restore := emptyRoot(), restorecmd.Restore(p)
	if container.Inside(p.Env) {
		_ = restore.Flag("data-dir").Value.Set(container.DataDir) // every string is valid
	}
	for _, group := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Run members:", []*cobra.Command{servecmd.Demo(p, runInDemo), servecmd.Serve(p), servecmd.ServeEtcd(p)}},
		{"Read and write keys:", []*cobra.Command{
			keycmd.Del(p), keycmd.Get(p), keycmd.History(p), keycmd.Lease(p), keycmd.Lock(p), keycmd.Put(p),
			keycmd.Txn(p), keycmd.Watch(p),
		}},
		{"Users and maintenance:", []*cobra.Command{
			keycmd.Alarm(p), authcmd.Auth(p), keycmd.Compact(p), spacecmd.Du(p), spacecmd.Quota(p),
			authcmd.Role(p), authcmd.User(p),
		}},
		{"Inspect the cluster:", []*cobra.Command{
			consolecmd.Console(p), servecmd.Healthcheck(p), statuscmd.Members(p), statuscmd.Plan(p), statuscmd.Status(p),
			statuscmd.Top(p), versionCommand(p), statuscmd.Why(p),
		}},
		{"Change the cluster:", []*cobra.Command{
			membercmd.Approve(p), membercmd.Leave(p), membercmd.Pause(p), membercmd.Policy(p),
			membercmd.Promote(p), membercmd.Remove(p), membercmd.Resume(p), membercmd.Transfer(p),
		}},
		{"Cluster tokens and certificates:", []*cobra.Command{trustcmd.Cert(p), trustcmd.Token(p)}},
		{"Backup, recovery and migration:", []*cobra.Command{
			recovercmd.AbandonGenesis(p), backupcmd.Backup(p), restorecmd.ExportEtcd(p), migratecmd.Migrate(p),
			recovercmd.Recover(p), restore, snapshotcmd.Snapshot(p),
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

// runInDemo runs a command that was typed in the demo. The environment is not passed on: its
// endpoints and credentials are for another cluster.
func runInDemo(ctx context.Context, out io.Writer, args []string) {
	// `put KEY -` reads its value from standard input. Supply "-" there, so that it stores a literal dash.
	p := &process.Process{In: strings.NewReader("-"), Out: out, Err: out}
	root := rootCommand(p)
	root.SetArgs(args)
	if err := root.ExecuteContext(ctx); err != nil {
		p.PrintError(err)
	}
}
