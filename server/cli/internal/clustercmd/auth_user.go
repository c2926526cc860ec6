package clustercmd

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// User returns the command `muster user`.
func User(p *cmdline.Process) *cobra.Command {
	remove := smallCommand(p, "delete NAME", "Delete a user", func(ctx context.Context, s *client.Session, args []string) error {
		resp, err := authClient(s).UserDelete(ctx, &pb.AuthUserDeleteRequest{Name: args[0]})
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
			resp, err := authClient(s).UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: args[0], Role: args[1]})
			return s.PrintChange(resp, err, "Role %s is granted to user %s", args[1], args[0])
		}),
		smallCommand(p, "revoke-role NAME ROLE", "Take a role from a user",
			func(ctx context.Context, s *client.Session, args []string) error {
				resp, err := authClient(s).UserRevokeRole(ctx, &pb.AuthUserRevokeRoleRequest{Name: args[0], Role: args[1]})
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
		resp, err := authClient(s).UserAdd(ctx, req)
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
			resp, err := authClient(s).UserChangePassword(ctx,
				&pb.AuthUserChangePasswordRequest{Name: args[0], Password: password})
			return s.PrintChange(resp, err, "Password updated")
		})
	readPassword = passwordReader(p, cmd)
	return cmd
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
		err = s.PrintResponse(resp, client.Views{Text: func(w io.Writer) {
			if cmdline.Printf(w, "User: %s\n", args[0]); !detail {
				cmdline.Printf(w, "%s\n", strings.Join(append([]string{"Roles:"}, resp.GetRoles()...), " "))
			}
		}})
		for _, role := range resp.GetRoles() {
			if err == nil && detail {
				err = showRole(ctx, s, role, "\n")
			}
		}
		return err
	})
	cmd.Flags().BoolVar(&detail, "detail", false, "also show the permissions of the roles")
	return cmd
}
