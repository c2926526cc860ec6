package servecmd

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Demo returns the command `muster demo`. The run function executes the muster commands that the user types.
func Demo(p *cmdline.Process, run func(ctx context.Context, out io.Writer, args []string)) *cobra.Command {
	opt := demoOptions{Program: "muster", In: p.In, Out: p.Out, Muster: run}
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
		Args: cmdline.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if opt.Members < 1 || opt.Members > 9 {
				return cmdline.Usagef("--members %d: must be from 1 to 9", opt.Members)
			}
			stop, forget := stopSignals(p, nil)
			defer forget()
			err := runDemo(cmd.Context(), opt, stop)
			if errors.Is(err, errDemoDirectory) {
				return &cmdline.ExitError{Code: cmdline.ExitData, Err: err}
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
