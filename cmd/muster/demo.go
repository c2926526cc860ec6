package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/demo"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

func (a *app) demoCommand() *cobra.Command {
	opt := demo.Options{Program: "muster", In: a.in, Out: a.out, Muster: runInDemo}
	if exe, err := os.Executable(); err == nil && strings.Contains(filepath.ToSlash(exe), "/go-build") {
		opt.Program = "go run ./cmd/muster"
	}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a whole cluster on this machine, to try things out",
		Long: `Run a cluster of several members in one process, and print what happens to them.
Each member has its own ports and data directory. Type one of these commands, then
Enter. Press Ctrl-C to end the demo.

  put KEY VALUE, get KEY   write or read a key
  status                   list the members
  why [NAME]               show what the cluster, or one member, waits for
  kill NAME, stop NAME     end a member at once, or after it has transferred leadership
  wipe NAME                kill a member, and delete its data
  start NAME               start a member again

With --data-dir, the data is kept, and the next demo with the same directory
continues with the same cluster.`,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if opt.Members < 1 || opt.Members > 9 {
				return exit.Usagef("--members %d: must be from 1 to 9", opt.Members)
			}
			stop, forget := a.stopSignals(nil)
			defer forget()
			err := demo.Run(cmd.Context(), opt, stop)
			if errors.Is(err, demo.ErrDirectory) {
				return &exit.Error{Code: exit.Data, Err: err}
			}
			return err
		},
	}
	cmd.Flags().IntVar(&opt.Members, "members", 3, "number of members")
	cmd.Flags().StringVar(&opt.Dir, "data-dir", "",
		"directory for the data of all members (default: a temporary directory, deleted at the end)")
	cmd.Flags().BoolVar(&opt.ExitWhenReady, "exit-after-ready", false, "end when every member is ready, for scripts")
	return cmd
}

// runInDemo runs a command that was typed in the demo. The environment is not passed on: its
// endpoints and credentials are for another cluster.
func runInDemo(ctx context.Context, out io.Writer, args []string) {
	a := &app{in: strings.NewReader("-"), out: out, err: out} // `put KEY -` reads this input, and so stores a dash
	root := a.rootCommand()
	root.SetArgs(args)
	if err := root.ExecuteContext(ctx); err != nil {
		a.printError(err)
	}
}
