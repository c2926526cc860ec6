package main

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
)

func (a *app) transferCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "transfer [ID|NAME]",
		Short: "Transfer leadership to another voter; by default to the most up-to-date one",
		Args:  wantArgs(0, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		return s.printDone(s.Transfer(ctx, strings.Join(args, "")))
	})
}
