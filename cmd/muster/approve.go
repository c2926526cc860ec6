package main

import (
	"context"

	"github.com/spf13/cobra"
)

func (a *app) approveCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "approve PEER-ADDRESS",
		Short: "Allow the node at a peer address to join",
		Long: `Allow the node at a peer address to join, and so to read all keys and password hashes.
With authentication enabled, a new node needs this approval, unless the cluster uses a
join token or its own certificate authority. ` + "`muster why`" + ` lists the nodes that wait.

The node may be started before or after the command. ` + "`etcdctl member add`" + ` has the same
effect.`,
		Example: "  muster approve 10.0.0.4:2380 --user root",
		Args:    wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		return s.printDone(s.Approve(ctx, args[0]))
	})
}
