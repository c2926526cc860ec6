package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"
)

func (a *app) whyCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "why",
		Short: "Show what a node waits for, and how to end the wait",
		Args:  noArgs,
	}, func(ctx context.Context, s *session, _ []string) error { return explainNode(ctx, s) })
}

// explainNode prints what a node is waiting for, as `muster why` does. `muster status` and
// `muster members` also call it if the node belongs to no cluster.
func explainNode(ctx context.Context, s *session) error {
	why, err := s.Why(ctx)
	if err != nil {
		return err
	}
	return s.print(why, func(w io.Writer) { printWhy(w, s.Endpoints[0], why) })
}
