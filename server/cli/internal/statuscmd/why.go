package statuscmd

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/usage"
)

// Why returns the command `muster why`.
func Why(p *process.Process) *cobra.Command {
	return session.Command(p, &cobra.Command{
		Use:   "why",
		Short: "Show what a node waits for, and how to end the wait",
		Args:  usage.NoArgs,
	}, func(ctx context.Context, s *session.Session, _ []string) error { return explainNode(ctx, s) })
}

// explainNode prints what a node is waiting for, as `muster why` does. `muster status` and
// `muster members` also call it if the node belongs to no cluster.
func explainNode(ctx context.Context, s *session.Session) error {
	why, err := s.Why(ctx)
	if err != nil {
		return err
	}
	return s.Print(why, func(w io.Writer) { output.Why(w, s.Endpoints[0], why) })
}
