package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/cli/internal/health"
	"github.com/musterhq/muster/server/internal/config"
)

// checkPause is the pause between two attempts of `muster check --wait`.
const checkPause = 250 * time.Millisecond

// Check returns the command `muster check`.
func Check(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check whether the cluster is whole, or whether a member may be stopped",
		Long: `Check whether the cluster is whole: it has a leader, every member responds and has caught
up, and there is no alarm, no differing data and no other critical reason.

With --can-stop, check whether the other members would go on taking writes if the member
at --endpoint stopped now. A member that is itself the broken one may be stopped.

The exit code is 0 for yes, and 9 for no. A check that can't decide says no. Each problem
is printed in one line; ` + "`muster why`" + ` has the ways out.`,
		Example: `  muster check --can-stop --wait 1m && systemctl restart muster && muster check --wait 5m
  muster check --can-stop --member n3 --endpoint n1:2379,n2:2379`,
	}
	canStop := cmd.Flags().Bool("can-stop", false, "check whether the member at --endpoint may be stopped now")
	member := cmd.Flags().String("member", "", "name or ID of the member for --can-stop, if it is not the one at --endpoint")
	patience := config.Duration(cmd.Flags(), "wait", 0, "repeat the check until it says yes, for at most this long")
	return client.Command(p, cmd, func(_ context.Context, s *client.Session, _ []string) error {
		switch {
		case *patience < 0:
			return cmdline.Usagef("--wait %v: must not be negative", *patience)
		case cmd.Flags().Changed("member") && (!*canStop || *member == ""):
			return cmdline.Usagef("--member needs a name or an ID, and --can-stop")
		case *canStop && *member == "" && len(s.Endpoints) > 1:
			return cmdline.Usagef("--can-stop checks one member: name it with --member, or give --endpoint one address, not %q", s.Endpoints)
		}
		var v health.Verdict
		var hint string
		for end := time.Now().Add(*patience); ; {
			sample, err := health.Take(cmd.Context(), s.Client)
			switch hint = "`muster why` has the ways out."; {
			case err != nil:
				v = health.Unchecked(err)
				if e, ok := errors.AsType[*cmdline.ExitError](err); ok {
					hint = e.Hint
				}
			case *canStop:
				v = sample.CanStop(*member)
			default:
				v = sample.Whole()
			}
			if left := time.Until(end); v.OK || left <= 0 || wait.Sleep(cmd.Context(), min(left, checkPause)) != nil {
				break
			}
		}
		yes, no := "the cluster is whole", "the cluster is not whole"
		if name := cmp.Or(v.Member, *member, "the member"); *canStop {
			yes, no = name+" may be stopped now", name+" must not be stopped now"
		}
		err := s.Print(v, func(w io.Writer) {
			printProblems(w, v.Problems)
			if v.OK {
				cmdline.Printf(w, "%s\n", yes)
			}
		})
		if err != nil || v.OK {
			return err
		}
		return &cmdline.ExitError{Err: errors.New(no), Code: cmdline.ExitNo, Hint: hint}
	})
}

func printProblems(w io.Writer, problems []health.Problem) {
	for _, p := range problems {
		cmdline.Printf(w, "%-8s %s\n", p.Severity, p.String())
	}
}
