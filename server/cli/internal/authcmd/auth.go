// Package authcmd implements `muster auth`, `muster user` and `muster role`.
package authcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/usage"
)

func authClient(s *session.Session) pb.AuthClient { return pb.NewAuthClient(s.Etcd) }

// smallCommand builds a simple subcommand that calls etcd's API. It derives the number of arguments from the usage
// line, in which brackets mark optional arguments.
func smallCommand(p *process.Process, use, short string, run session.Run) *cobra.Command {
	most := strings.Count(use, " ")
	return session.APICommand(p, &cobra.Command{
		Use:   use,
		Short: short,
		Args:  usage.Args(most-strings.Count(use, " ["), most),
	}, run)
}

// Auth returns the command `muster auth`.
func Auth(p *process.Process) *cobra.Command {
	return usage.Group("auth", "Enable or disable authentication",
		smallCommand(p, "enable", "Require clients to log in; the user root must exist", enableAuth),
		smallCommand(p, "disable", "Let every client do everything", func(ctx context.Context, s *session.Session, _ []string) error {
			resp, err := authClient(s).AuthDisable(ctx, &pb.AuthDisableRequest{})
			return s.PrintChange(resp, err, "Authentication Disabled")
		}),
		smallCommand(p, "status", "Show whether authentication is enabled",
			func(ctx context.Context, s *session.Session, _ []string) error {
				resp, err := authClient(s).AuthStatus(ctx, &pb.AuthStatusRequest{})
				if err != nil {
					return err
				}
				return s.PrintResponse(resp, session.Views{Text: func(w io.Writer) {
					fmt.Fprintf(w, "Authentication Status: %t\nAuthRevision: %d\n",
						resp.GetEnabled(), resp.GetAuthRevision())
				}})
			}))
}

// enableAuth enables authentication. Like etcdctl, it gives the user root the role root if necessary.
func enableAuth(ctx context.Context, s *session.Session, _ []string) error {
	resp, err := authClient(s).AuthEnable(ctx, &pb.AuthEnableRequest{})
	if errors.Is(err, rpctypes.ErrGRPCRootUserNotExist) {
		return exit.WithHint(err, "Run `muster user add root` first.")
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
func printNames(s *session.Session, resp session.Response, err error, names []string) error {
	if err != nil {
		return err
	}
	return s.PrintResponse(resp, session.Views{Text: func(w io.Writer) {
		for _, name := range names {
			output.Printf(w, "%s\n", name)
		}
	}})
}
