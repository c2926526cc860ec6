package clustercmd

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Plan returns the command `muster plan`.
func Plan(p *cmdline.Process) *cobra.Command {
	var assumed string
	cmd := client.Command(p, &cobra.Command{
		Use:   "plan",
		Short: "Show how the cluster would change its members next, and why",
		Long: `Show the changes of the members that the cluster would make automatically, in order
and with the reasons. The command changes nothing.

With --if, it shows what would happen after one or more of these events, separated
by commas:

  remove NAME         an operator removes the member
  fail NAME           the member stops responding for good
  recover NAME        the member responds again and catches up
  add [ZONE]          a new member joins, in this zone
  add-witness [ZONE]  a witness joins, in this zone
  set KEY=VALUE       an operator changes the policy`,
		Example: "  muster plan\n  muster plan --if 'remove n3'\n  muster plan --if 'fail n1, add eu-west'",
	}, func(ctx context.Context, s *client.Session, _ []string) error {
		plan, err := s.Plan(ctx, assumed)
		if err != nil {
			return err
		}
		return s.Print(plan, func(w io.Writer) { PrintPlan(w, plan) })
	})
	cmd.Flags().StringVar(&assumed, "if", "", "events to assume, such as 'remove n3'")
	return cmd
}

// PrintPlan prints the text of `muster plan`.
func PrintPlan(w io.Writer, p event.Forecast) {
	if p.If != "" {
		cmdline.Printf(w, "If:    %s\n", p.If)
	}
	cmdline.Printf(w, "Now:   %s\n", strengthText(p.Before))
	if p.Refused != nil {
		fmt.Fprintln(w, "\nThis would be refused:")
		cmdline.Reasons(w, []event.Reason{*p.Refused})
		return
	}
	for i, c := range p.Changes {
		cmdline.Printf(w, "\n%d. %s\n", i+1, c.Text)
		for _, r := range c.Why {
			cmdline.Printf(w, "     %s\n", r.Text)
		}
	}
	if len(p.Changes) == 0 {
		fmt.Fprintln(w, "\nNothing would change.")
	} else {
		cmdline.Printf(w, "\nThen:  %s\n", strengthText(p.After))
	}
	if len(p.Waiting) > 0 {
		fmt.Fprintln(w, "\nThe cluster would wait for:")
		cmdline.Reasons(w, p.Waiting)
	}
}

// strengthText describes how many failures a cluster can survive.
func strengthText(s event.Strength) string {
	text := fmt.Sprintf("%s (%d up, quorum %d), %s: ",
		units.Count(s.Voters, "voter"), s.Active, s.Quorum, units.Count(s.Learners, "learner"))
	switch {
	case s.Survives < 0:
		return text + "too few voters are up"
	case s.Survives == 0:
		return text + "no voter may fail"
	}
	return text + units.Count(s.Survives, "more voter") + " may fail"
}
