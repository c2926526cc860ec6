package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/keyrange"
)

func (a *app) delCommand() *cobra.Command {
	var prefix bool
	cmd := a.clientCommand(&cobra.Command{
		Use:   "del KEY",
		Short: "Delete a key, or with --prefix all keys that begin with KEY",
		Args:  wantArgs(1, 1),
	}, func(ctx context.Context, s *session, args []string) error {
		if args[0] == "" {
			return exit.Usagef("the key is empty")
		}
		req := &pb.DeleteRangeRequest{Key: []byte(args[0])}
		if prefix {
			req.RangeEnd = keyrange.Prefix(req.Key).End()
		}
		conn, err := s.Dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err := pb.NewKVClient(conn).DeleteRange(ctx, req)
		if err != nil {
			return client.WriteError(err)
		}
		return s.print(map[string]int64{"revision": resp.GetHeader().GetRevision(), "deleted": resp.GetDeleted()}, func(w io.Writer) {
			fmt.Fprintf(w, "%d deleted\n", resp.GetDeleted())
		})
	})
	cmd.Flags().BoolVar(&prefix, "prefix", false, "delete all keys that begin with KEY")
	return cmd
}
