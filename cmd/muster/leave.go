package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

func (a *app) leaveCommand() *cobra.Command {
	var belowFloor *bool
	cmd := a.clientCommand(&cobra.Command{
		Use:   "leave",
		Short: "Remove the member at --endpoint from its cluster for good",
		Long: `Remove the member at --endpoint from its cluster for good. The command is refused if
the remaining members would have no quorum, or fewer voters than the minimum
(the setting "floor" of ` + "`muster policy`" + `).

The node then stops with exit code 3, and its data directory can't be used again.
To stop a node that remains a member, send SIGTERM to it instead.`,
		Args: noArgs,
	}, func(ctx context.Context, s *session, _ []string) error {
		if len(s.Endpoints) > 1 {
			return exit.Usagef("leave removes one member: --endpoint must have one address, not %q", s.Endpoints)
		}
		return s.printDone(s.Leave(ctx, *belowFloor))
	})
	belowFloor = belowFloorFlag(cmd)
	return cmd
}

// belowFloorFlag adds the flag --below-floor to cmd.
func belowFloorFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("below-floor", false, "remove the member even if fewer voters than the minimum are left; a quorum must be left in any case")
}
