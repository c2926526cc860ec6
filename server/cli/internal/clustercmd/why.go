package clustercmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Why returns the command `muster why`.
func Why(p *cmdline.Process) *cobra.Command {
	return client.Command(p, &cobra.Command{
		Use:   "why",
		Short: "Show what a node waits for, and how to end the wait",
	}, func(ctx context.Context, s *client.Session, _ []string) error { return explainNode(ctx, s) })
}

// explainNode prints what a node is waiting for, as `muster why` does. `muster status` and
// `muster members` also call it if the node belongs to no cluster.
func explainNode(ctx context.Context, s *client.Session) error {
	why, err := s.Why(ctx)
	if err != nil {
		return err
	}
	return s.Print(why, func(w io.Writer) { cmdline.Why(w, s.Endpoints[0], why) })
}
