package main

import (
	"context"

	"github.com/spf13/cobra"
)

func (a *app) removeCommand() *cobra.Command {
	var belowFloor *bool
	cmd := a.clientCommand(&cobra.Command{
		Use:   "remove ID|NAME",
		Short: "Remove a member from the cluster for good",
		Long: `Remove a member from the cluster for good. The command is refused if the remaining
members would have no quorum, or fewer voters than the minimum (the setting
"floor" of ` + "`muster policy`" + `). In the second case, add another member first, or
change the policy with ` + "`muster policy set`" + `.

The removed node stops with exit code 3. It can only return as a new member with
an empty data directory.

` + "`muster plan --if 'remove NAME'`" + ` shows what would happen.`,
		Args: wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		return s.printDone(s.Remove(ctx, args[0], *belowFloor))
	})
	belowFloor = belowFloorFlag(cmd)
	return cmd
}
