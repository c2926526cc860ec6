package clustercmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/clientport/etcdapi"
)

// User returns the command `muster user`.
func User(p *cmdline.Process) *cobra.Command {
	remove := smallCommand(p, "delete NAME", "Delete a user", func(ctx context.Context, s *client.Session, args []string) error {
		resp, err := authClient(s).UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: args[0]})
		s.AlreadySo(errors.Is(err, rpctypes.ErrGRPCUserNotFound), "there is no user %s", args[0])
		return s.PrintChange(resp, err, "User %s deleted", args[0])
	})
	remove.Aliases = []string{"del"}
	return cmdline.Group("user", "Add, change, delete and list users", userAddCommand(p), userPasswdCommand(p),
		userGetCommand(p), remove,
		smallCommand(p, "list", "List the users", func(ctx context.Context, s *client.Session, _ []string) error {
			resp, err := authClient(s).UserList(ctx, &pb.AuthUserListRequest{})
			return printNames(s, resp, err, resp.GetUsers())
		}),
		smallCommand(p, "grant-role NAME ROLE", "Give a user a role", func(ctx context.Context, s *client.Session, args []string) error {
			before, err := authClient(s).UserGet(ctx, &pb.AuthUserGetRequest{Name: args[0]})
			if err != nil && !errors.Is(err, rpctypes.ErrGRPCUserNotFound) { // the grant decides which error comes first
				return err
			}
			resp, err := authClient(s).UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: args[0], Role: args[1]})
			s.AlreadySo(err == nil && slices.Contains(before.GetRoles(), args[1]), "user %s has role %s already", args[0], args[1])
			return s.PrintChange(resp, err, "Role %s is granted to user %s", args[1], args[0])
		}),
		smallCommand(p, "revoke-role NAME ROLE", "Take a role from a user",
			func(ctx context.Context, s *client.Session, args []string) error {
				resp, err := authClient(s).UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: args[0], Role: args[1]})
				if errors.Is(err, rpctypes.ErrGRPCRoleNotGranted) {
					_, missing := getRole(ctx, s, args[1]) // fail if the role doesn't exist: its name may be mistyped
					s.AlreadySo(missing == nil, "user %s doesn't have role %s", args[0], args[1])
				}
				return s.PrintChange(resp, err, "Role %s is revoked from user %s", args[1], args[0])
			}))
}

func userAddCommand(p *cmdline.Process) *cobra.Command {
	var password string
	var noPassword bool
	var readPassword func(name string) (string, error)
	cmd := smallCommand(p, "add NAME[:PASSWORD]", "Add a user", func(ctx context.Context, s *client.Session, args []string) (err error) {
		name := args[0]
		switch {
		case noPassword && password != "":
			return cmdline.Usagef("--no-password and --new-user-password can't be used together")
		case noPassword || password != "": // the name may contain a colon
		case strings.Contains(name, ":"):
			if name, password, _ = strings.Cut(name, ":"); password == "" {
				return cmdline.Usagef("the password is empty")
			}
		default:
			if password, err = readPassword(name); err != nil {
				return err
			}
		}
		req := &pb.AuthUserAddRequest{
			Name: name, Password: password, Options: &authpb.UserAddOptions{NoPassword: noPassword},
		}
		resp, err := authClient(s).UserAdd(unlessSame(ctx, s), req)
		same := errors.Is(err, etcdapi.ErrSamePassword)
		if errors.Is(err, rpctypes.ErrGRPCUserAlreadyExist) && s.Style == client.OwnStyle {
			// Release 0.6.0 and etcd compare a password only at a login, which needs authentication to be enabled.
			_, login := authClient(s).Authenticate(ctx, &pb.AuthenticateRequest{Name: name, Password: password})
			same = login == nil && !noPassword || noPassword && errors.Is(login, kv.ErrNoPasswordUser)
			err = cmdline.WithHint(err, "The user's password differs, or the member can't compare it.")
		}
		s.AlreadySo(same, "user %s exists already, with these credentials", name)
		return s.PrintChange(resp, err, "User %s created", name)
	})
	readPassword = passwordReader(p, cmd)
	cmd.Flags().StringVar(&password, "new-user-password", "",
		"password of the new user; other users of this machine can see it")
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "the user logs in only with a client certificate")
	return cmd
}

func userPasswdCommand(p *cmdline.Process) *cobra.Command {
	var readPassword func(name string) (string, error)
	cmd := smallCommand(p, "passwd NAME", "Change the password of a user",
		func(ctx context.Context, s *client.Session, args []string) error {
			password, err := readPassword(args[0])
			if err != nil {
				return err
			}
			resp, err := authClient(s).UserChangePassword(unlessSame(ctx, s),
				&pb.AuthUserChangePasswordRequest{Name: args[0], Password: password})
			s.AlreadySo(errors.Is(err, etcdapi.ErrSamePassword), "user %s has this password already", args[0])
			return s.PrintChange(resp, err, "Password updated")
		})
	readPassword = passwordReader(p, cmd)
	return cmd
}

// unlessSame returns a context that asks the member to fail with [etcdapi.ErrSamePassword] if the user has that
// password already. With etcdctl's output formats, it returns ctx.
func unlessSame(ctx context.Context, s *client.Session) context.Context {
	if s.Style != client.OwnStyle {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, etcdapi.UnlessSameKey, "true")
}

// getRole returns a role's permissions. It never reports the role root as missing, because root needs no `role add`.
func getRole(ctx context.Context, s *client.Session, role string) (*pb.AuthRoleGetResponse, error) {
	resp, err := authClient(s).RoleGet(ctx, &pb.AuthRoleGetRequest{Role: role})
	if role == "root" && errors.Is(err, rpctypes.ErrGRPCRoleNotFound) {
		return &pb.AuthRoleGetResponse{}, nil
	}
	return resp, err
}

// passwordReader registers the flag --interactive, and returns a function that reads the new password of a user:
// twice from a terminal, or else as the first line of standard input.
func passwordReader(p *cmdline.Process, cmd *cobra.Command) func(name string) (string, error) {
	interactive := cmd.Flags().Bool("interactive", true,
		"on a terminal, ask twice for the password; otherwise read a line of standard input")
	return func(name string) (password string, err error) {
		if *interactive && cmdline.IsTerminal(p.In) {
			if password, err = cmdline.AskPassword(p.In, p.Err, "New password of "+cmdline.Escape(name)+": "); err != nil {
				return "", err
			}
			if again, err := cmdline.AskPassword(p.In, p.Err, "Type it again: "); err != nil {
				return "", err
			} else if again != password {
				return "", cmdline.Usagef("the passwords differ")
			}
		} else {
			password, err = bufio.NewReader(p.TextInput(cmdline.MaxLineBytes)).ReadString('\n')
			if err != nil && err != io.EOF {
				return "", fmt.Errorf("read the password: %w", err)
			}
			if strings.Contains(password, "\ufffd") {
				return "", cmdline.Usagef("the password has the character U+FFFD, which stands for invalid text; save it as UTF-8")
			}
			password = strings.TrimRight(password, "\r\n")
		}
		if password == "" {
			return "", cmdline.Usagef("the password is empty")
		}
		return password, nil
	}
}

func userGetCommand(p *cmdline.Process) *cobra.Command {
	var detail bool
	cmd := smallCommand(p, "get NAME", "Show the roles of a user", func(ctx context.Context, s *client.Session, args []string) error {
		resp, err := authClient(s).UserGet(ctx, &pb.AuthUserGetRequest{Name: args[0]})
		if err != nil {
			return err
		}
		own := struct {
			*pb.AuthUserGetResponse
			Details map[string]*pb.AuthRoleGetResponse `json:"details,omitempty"` // by role
		}{resp, map[string]*pb.AuthRoleGetResponse{}}
		for _, role := range resp.GetRoles() {
			if err == nil && detail {
				own.Details[role], err = getRole(ctx, s, role)
			}
		}
		if err != nil {
			return err
		}
		if detail && s.JSON() && s.Style == client.OwnStyle {
			return s.Print(own, nil)
		}
		err = s.PrintResponse(resp, client.Views{Text: func(w io.Writer) {
			if cmdline.Printf(w, "User: %s\n", args[0]); !detail {
				cmdline.Printf(w, "%s\n", strings.Join(append([]string{"Roles:"}, resp.GetRoles()...), " "))
			}
		}})
		for _, role := range resp.GetRoles() {
			if err == nil && detail {
				err = showRole(s, own.Details[role], role, "\n")
			}
		}
		return err
	})
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the permissions of the roles")
	return cmd
}
