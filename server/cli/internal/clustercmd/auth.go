package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func authClient(s *client.Session) pb.AuthClient { return pb.NewAuthClient(s.Etcd) }

// smallCommand returns a subcommand that calls etcd's API, and needs no long help.
func smallCommand(p *cmdline.Process, use, short string, run client.SessionFunc) *cobra.Command {
	return client.APICommand(p, &cobra.Command{Use: use, Short: short}, run)
}

// Auth returns the command `muster auth`.
func Auth(p *cmdline.Process) *cobra.Command {
	return cmdline.Group("auth", "Enable or disable authentication",
		smallCommand(p, "enable", "Require clients to log in; the user root must exist", enableAuth),
		smallCommand(p, "disable", "Let every client do everything", func(ctx context.Context, s *client.Session, _ []string) error {
			before, err := authClient(s).AuthStatus(ctx, &pb.AuthStatusRequest{})
			if err != nil {
				return err
			}
			resp, err := authClient(s).AuthDisable(ctx, &pb.AuthDisableRequest{})
			s.AlreadySo(err == nil && !before.GetEnabled(), "authentication is disabled already")
			return s.PrintChange(resp, err, "Authentication Disabled")
		}),
		smallCommand(p, "status", "Show whether authentication is enabled",
			func(ctx context.Context, s *client.Session, _ []string) error {
				resp, err := authClient(s).AuthStatus(ctx, &pb.AuthStatusRequest{})
				if err != nil {
					return err
				}
				return s.PrintResponse(resp, client.Views{Text: func(w io.Writer) {
					fmt.Fprintf(w, "Authentication Status: %t\nAuthRevision: %d\n",
						resp.GetEnabled(), resp.GetAuthRevision())
				}})
			}))
}

// enableAuth enables authentication. Like etcdctl, it gives the user root the role root if necessary.
func enableAuth(ctx context.Context, s *client.Session, _ []string) error {
	before, err := authClient(s).AuthStatus(ctx, &pb.AuthStatusRequest{})
	if err != nil && !errors.Is(err, client.ErrNoUser) {
		return err
	}
	resp, err := authClient(s).AuthEnable(ctx, &pb.AuthEnableRequest{})
	s.AlreadySo(err == nil && before.GetEnabled() || errors.Is(err, client.ErrNoUser), "authentication is enabled already")
	if errors.Is(err, rpctypes.ErrGRPCRootUserNotExist) {
		return cmdline.WithHint(err, "Run `muster user add root` first.")
	}
	if errors.Is(err, rpctypes.ErrGRPCRootRoleNotExist) {
		_, err = authClient(s).RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"})
		if err == nil || errors.Is(err, rpctypes.ErrGRPCRoleAlreadyExist) {
			_, err = authClient(s).UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		}
		if err == nil {
			resp, err = authClient(s).AuthEnable(ctx, &pb.AuthEnableRequest{})
		}
	}
	return s.PrintChange(resp, err, "Authentication Enabled")
}

// printNames prints a response that lists names. If err is not nil, it returns err instead.
func printNames(s *client.Session, resp client.Response, err error, names []string) error {
	if err != nil {
		return err
	}
	return s.PrintResponse(resp, client.Views{Text: func(w io.Writer) {
		for _, name := range names {
			cmdline.Printf(w, "%s\n", name)
		}
	}})
}
