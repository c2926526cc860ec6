package main

import (
	"context"

	"github.com/spf13/cobra"
)

func (a *app) promoteCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "promote ID|NAME",
		Short: "Promote a learner that was added with `etcdctl member add --learner`",
		Long: `Promote a learner that was added with ` + "`etcdctl member add --learner`" + `. All other
learners are promoted automatically.

The command is refused, with the reason, if the learner is not ready. If the
cluster has enough voters, the learner remains ready to vote, and is promoted when
another voter is needed.`,
		Args: wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		return s.printDone(s.Promote(ctx, args[0]))
	})
}
