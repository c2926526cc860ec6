package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

func (a *app) putCommand() *cobra.Command {
	return a.clientCommand(&cobra.Command{
		Use:   "put KEY VALUE",
		Short: "Write a key; with - as the value, read it from standard input",
		Args:  wantArgs(2, 2),
	}, func(ctx context.Context, s *session, args []string) error {
		if args[0] == "" {
			return exit.Usagef("the key is empty")
		}
		value := []byte(args[1])
		if args[1] == "-" {
			var err error
			if value, err = io.ReadAll(a.in); err != nil {
				return fmt.Errorf("read the value from standard input: %w", err)
			}
		}
		// The time spent reading the value does not count towards --timeout.
		ctx, cancel := s.Timeout(context.WithoutCancel(ctx))
		defer cancel()
		conn, err := s.Dial(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(args[0]), Value: value})
		if err != nil {
			return client.WriteError(err)
		}
		revision := resp.GetHeader().GetRevision()
		return s.print(map[string]int64{"revision": revision}, func(w io.Writer) {
			fmt.Fprintf(w, "written at revision %d\n", revision)
		})
	})
}
