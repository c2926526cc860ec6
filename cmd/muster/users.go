package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/cmd/muster/internal/client"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
)

func (s *session) auth() pb.AuthClient { return pb.NewAuthClient(s.etcd) }

// smallCommand returns a command that uses etcd's API. It takes the arguments that the usage line use
// names; those in brackets are optional.
func (a *app) smallCommand(use, short string, run func(context.Context, *session, []string) error) *cobra.Command {
	most := strings.Count(use, " ")
	return a.apiCommand(&cobra.Command{Use: use, Short: short, Args: wantArgs(most-strings.Count(use, " ["), most)}, run)
}

func (a *app) authCommand() *cobra.Command {
	return commandGroup("auth", "Enable or disable authentication",
		a.smallCommand("enable", "Require clients to log in; the user root must exist", enableAuth),
		a.smallCommand("disable", "Let every client do everything", func(ctx context.Context, s *session, _ []string) error {
			resp, err := s.auth().AuthDisable(ctx, &pb.AuthDisableRequest{})
			return s.confirm(resp, err, "Authentication Disabled")
		}),
		a.smallCommand("status", "Show whether authentication is enabled", func(ctx context.Context, s *session, _ []string) error {
			resp, err := s.auth().AuthStatus(ctx, &pb.AuthStatusRequest{})
			if err != nil {
				return err
			}
			return s.printResponse(resp, views{text: func(w io.Writer) {
				fmt.Fprintf(w, "Authentication Status: %t\nAuthRevision: %d\n", resp.GetEnabled(), resp.GetAuthRevision())
			}})
		}))
}

// enableAuth enables authentication. Like etcdctl, it gives the user root the role root if necessary.
func enableAuth(ctx context.Context, s *session, _ []string) error {
	resp, err := s.auth().AuthEnable(ctx, &pb.AuthEnableRequest{})
	if errors.Is(err, rpctypes.ErrGRPCRootUserNotExist) {
		return exit.WithHint(err, "Run `muster user add root` first.")
	}
	if errors.Is(err, rpctypes.ErrGRPCRootRoleNotExist) {
		_, err = s.auth().RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"})
		if err == nil || errors.Is(err, rpctypes.ErrGRPCRoleAlreadyExist) {
			_, err = s.auth().UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		}
		if err == nil {
			resp, err = s.auth().AuthEnable(ctx, &pb.AuthEnableRequest{})
		}
	}
	return s.confirm(resp, err, "Authentication Enabled")
}

func (a *app) userCommand() *cobra.Command {
	remove := a.smallCommand("delete NAME", "Delete a user", func(ctx context.Context, s *session, args []string) error {
		resp, err := s.auth().UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: args[0]})
		return s.confirm(resp, err, "User %s deleted", args[0])
	})
	remove.Aliases = []string{"del"}
	return commandGroup("user", "Add, change, delete and list users", a.userAddCommand(), a.userPasswdCommand(), a.userGetCommand(), remove,
		a.smallCommand("list", "List the users", func(ctx context.Context, s *session, _ []string) error {
			resp, err := s.auth().UserList(ctx, &pb.AuthUserListRequest{})
			return s.printNames(resp, err, resp.GetUsers())
		}),
		a.smallCommand("grant-role NAME ROLE", "Give a user a role", func(ctx context.Context, s *session, args []string) error {
			resp, err := s.auth().UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: args[0], Role: args[1]})
			return s.confirm(resp, err, "Role %s is granted to user %s", args[1], args[0])
		}),
		a.smallCommand("revoke-role NAME ROLE", "Take a role from a user", func(ctx context.Context, s *session, args []string) error {
			resp, err := s.auth().UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: args[0], Role: args[1]})
			return s.confirm(resp, err, "Role %s is revoked from user %s", args[1], args[0])
		}))
}

// printNames prints a response that lists names, or returns err.
func (s *session) printNames(resp response, err error, names []string) error {
	if err != nil {
		return err
	}
	return s.printResponse(resp, views{text: func(w io.Writer) {
		for _, name := range names {
			printf(w, "%s\n", name)
		}
	}})
}

func (a *app) userAddCommand() *cobra.Command {
	var password string
	var noPassword bool
	var readPassword func(name string) (string, error)
	cmd := a.smallCommand("add NAME[:PASSWORD]", "Add a user", func(ctx context.Context, s *session, args []string) (err error) {
		name := args[0]
		switch {
		case noPassword && password != "":
			return exit.Usagef("--no-password and --new-user-password can't be used together")
		case noPassword || password != "": // the name may contain a colon
		case strings.Contains(name, ":"):
			if name, password, _ = strings.Cut(name, ":"); password == "" {
				return exit.Usagef("the password is empty")
			}
		default:
			if password, err = readPassword(name); err != nil {
				return err
			}
		}
		req := &pb.AuthUserAddRequest{Name: name, Password: password, Options: &authpb.UserAddOptions{NoPassword: noPassword}}
		resp, err := s.auth().UserAdd(ctx, req)
		return s.confirm(resp, err, "User %s created", name)
	})
	readPassword = a.passwordReader(cmd)
	cmd.Flags().StringVar(&password, "new-user-password", "", "password of the new user; other users of this machine can see it")
	cmd.Flags().BoolVar(&noPassword, "no-password", false, "the user logs in only with a client certificate")
	return cmd
}

func (a *app) userPasswdCommand() *cobra.Command {
	var readPassword func(name string) (string, error)
	cmd := a.smallCommand("passwd NAME", "Change the password of a user", func(ctx context.Context, s *session, args []string) error {
		password, err := readPassword(args[0])
		if err != nil {
			return err
		}
		resp, err := s.auth().UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: args[0], Password: password})
		return s.confirm(resp, err, "Password updated")
	})
	readPassword = a.passwordReader(cmd)
	return cmd
}

// passwordReader registers the flag --interactive, and returns a function that reads the new password of a user:
// twice from a terminal, or else as the first line of standard input.
func (a *app) passwordReader(cmd *cobra.Command) func(name string) (string, error) {
	interactive := cmd.Flags().Bool("interactive", true,
		"on a terminal, ask twice for the password; otherwise read a line of standard input")
	return func(name string) (password string, err error) {
		if *interactive && client.IsTerminal(a.in) {
			if password, err = client.AskPassword(a.in, a.err, "New password of "+escape(name)+": "); err != nil {
				return "", err
			}
			if again, err := client.AskPassword(a.in, a.err, "Type it again: "); err != nil {
				return "", err
			} else if again != password {
				return "", exit.Usagef("the passwords differ")
			}
		} else {
			r, err := withoutMark(bufio.NewReader(a.in))
			if err == nil {
				password, err = r.ReadString('\n')
			}
			if err != nil && err != io.EOF {
				return "", fmt.Errorf("read the password: %w", err)
			}
			password = strings.TrimRight(password, "\r\n")
		}
		if password == "" {
			return "", exit.Usagef("the password is empty")
		}
		return password, nil
	}
}

func (a *app) userGetCommand() *cobra.Command {
	var detail bool
	cmd := a.smallCommand("get NAME", "Show the roles of a user", func(ctx context.Context, s *session, args []string) error {
		resp, err := s.auth().UserGet(ctx, &pb.AuthUserGetRequest{Name: args[0]})
		if err != nil {
			return err
		}
		err = s.printResponse(resp, views{text: func(w io.Writer) {
			if printf(w, "User: %s\n", args[0]); !detail {
				printf(w, "%s\n", strings.Join(append([]string{"Roles:"}, resp.GetRoles()...), " "))
			}
		}})
		for _, role := range resp.GetRoles() {
			if err == nil && detail {
				err = s.showRole(ctx, role, "\n")
			}
		}
		return err
	})
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the permissions of the roles")
	return cmd
}
