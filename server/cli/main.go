// Package cli implements the program muster. It has the root command, the help and the version.
//
// Each group of commands is a package below internal whose name ends in cmd; root.go lists the commands. They share
// the packages cmdline (the process, checks of arguments, printing) and client (the connection to a member). The tests
// in this directory run whole command lines.
package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/grpclog"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/cli/internal/backupcmd"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/servecmd"
	"github.com/musterhq/muster/server/internal/config"
)

// Main runs the command line of the process, and exits.
func Main() {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		// Discard gRPC's own log, which has a line for each client that disconnects.
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard))
	}
	p := &cmdline.Process{In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Env: config.Environment(os.Environ()), Exit: os.Exit}
	args, _ := servecmd.ContainerCommand(os.Args[0], os.Args[1:], p.Env)
	program := servecmd.Program(args, p.Env)
	if program == wording.EtcdFlags {
		servecmd.NameProcessEtcd(args, p.Env)
	}
	wording.SetProgram(program)
	os.Exit(int(runAs(p, os.Args[0], os.Args[1:])))
}

// run executes a command line of muster.
func run(p *cmdline.Process, args []string) cmdline.ExitCode { return execute(p, rootCommand, args) }

// execute builds a root command with newRoot and runs it with args.
func execute(p *cmdline.Process, newRoot func(*cmdline.Process, ...string) *cobra.Command, args []string) cmdline.ExitCode {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	out, ctx := cmdline.NewCheckedOutput(ctx, cmdline.Unchecked(p.Out))
	p.Out, args = out, client.WithSwitchValues(servecmd.EtcdArgs(args))
	root := newRoot(p, args...)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		eachCommand(root, func(cmd *cobra.Command) { addCompletions(p, cmd) })
	}
	parsed := false // flags and arguments are correct
	root.PersistentPreRun = func(*cobra.Command, []string) { parsed = true }
	root.SetArgs(args)
	root.SetIn(p.In)
	root.SetOut(p.Out)
	root.SetErr(p.Err)
	cmd, err := checkCommand(root, args)
	if err == nil {
		cmd, err = root.ExecuteContextC(ctx)
	}
	printer := cmdline.PrinterOf(cmd.Flags())
	if err != nil && !parsed && ctx.Err() == nil { // ctx ends if writing the help has failed
		hint := fmt.Sprintf("Run `%s --help` for the usage.", cmd.CommandPath())
		printer, err = cmdline.UsagePrinter(p.Out, args), &cmdline.ExitError{Err: err, Code: cmdline.ExitUsage, Hint: hint}
	}
	if err = out.Check(printer.Finish(err)); err != nil {
		p.PrintError(err)
	}
	return cmdline.ExitCodeOf(err)
}

// runAs executes a command line whose meaning depends on the name of the program. For
// example, a link named etcd runs `muster serve --etcd-flags`.
func runAs(p *cmdline.Process, program string, args []string) cmdline.ExitCode {
	if servecmd.ContainerName(program) == "etcdutl" {
		etcdutl := func(p *cmdline.Process, _ ...string) *cobra.Command { return backupcmd.Etcdutl(p, servecmd.NewDataDir) }
		return execute(p, etcdutl, args)
	}
	args, external := servecmd.ContainerCommand(program, args, p.Env)
	if !external {
		return run(p, args)
	}
	path, err := exec.LookPath(args[0])
	if err == nil {
		err = syscall.Exec(path, args, os.Environ())
	}
	p.PrintError(cmdline.WithHint(err, "The image contains muster, etcd, etcdctl and etcdutl, but no shell."))
	return cmdline.ExitUsage
}
