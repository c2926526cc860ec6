package clustercmd

import (
	"bytes"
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
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// Role returns the command `muster role`.
func Role(p *cmdline.Process) *cobra.Command {
	remove := smallCommand(p, "delete ROLE", "Delete a role", func(ctx context.Context, s *client.Session, args []string) error {
		resp, err := authClient(s).RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: args[0]})
		s.AlreadySo(errors.Is(err, rpctypes.ErrGRPCRoleNotFound), "there is no role %s", args[0])
		return s.PrintChange(resp, err, "Role %s deleted", args[0])
	})
	remove.Aliases = []string{"del"}
	return cmdline.Group("role", "Add, change, delete and list roles, which permit users to read and write keys",
		grantPermissionCommand(p), revokePermissionCommand(p), remove,
		smallCommand(p, "add ROLE", "Add a role", func(ctx context.Context, s *client.Session, args []string) error {
			resp, err := authClient(s).RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: args[0]})
			s.AlreadySo(errors.Is(err, rpctypes.ErrGRPCRoleAlreadyExist), "role %s exists already", args[0])
			return s.PrintChange(resp, err, "Role %s created", args[0])
		}),
		smallCommand(p, "get ROLE", "Show the permissions of a role", func(ctx context.Context, s *client.Session, args []string) error {
			resp, err := authClient(s).RoleGet(ctx, &pb.AuthRoleGetRequest{Role: args[0]})
			if err != nil {
				return err
			}
			return showRole(s, resp, args[0], "")
		}),
		smallCommand(p, "list", "List the roles", func(ctx context.Context, s *client.Session, _ []string) error {
			resp, err := authClient(s).RoleList(ctx, &pb.AuthRoleListRequest{})
			return printNames(s, resp, err, resp.GetRoles())
		}))
}

func grantPermissionCommand(p *cmdline.Process) *cobra.Command {
	var keys *cmdline.RangeFlags
	const use, short = "grant-permission ROLE read|write|readwrite KEY [END]", "Permit a role to use a key or a range"
	cmd := smallCommand(p, use, short, func(ctx context.Context, s *client.Session, args []string) error {
		kind, known := authpb.Permission_Type_value[strings.ToUpper(args[1])]
		if !known {
			return cmdline.Usagef("permission %q: want read, write or readwrite", args[1])
		}
		key, end, err := keys.Parse(args[2:])
		if err != nil {
			return err
		}
		permission := &authpb.Permission{PermType: authpb.Permission_Type(kind), Key: key, RangeEnd: end}
		before, err := authClient(s).RoleGet(ctx, &pb.AuthRoleGetRequest{Role: args[0]})
		if err != nil && !errors.Is(err, rpctypes.ErrGRPCRoleNotFound) { // the grant decides which error comes first
			return err
		}
		resp, err := authClient(s).RoleGrantPermission(ctx,
			&pb.AuthRoleGrantPermissionRequest{Name: args[0], Perm: permission})
		had := slices.ContainsFunc(before.GetPerm(), func(p *authpb.Permission) bool { return proto.Equal(p, permission) })
		s.AlreadySo(err == nil && had, "role %s has this permission already", args[0])
		return s.PrintChange(resp, err, "Role %s updated", args[0])
	})
	keys = cmdline.NewRangeFlags(cmd.Flags(), "permit")
	return cmd
}

func revokePermissionCommand(p *cmdline.Process) *cobra.Command {
	var keys *cmdline.RangeFlags
	const use, short = "revoke-permission ROLE KEY [END]", "Take a permission from a role; name the keys as when it was granted"
	cmd := smallCommand(p, use, short, func(ctx context.Context, s *client.Session, args []string) error {
		key, end, err := keys.Parse(args[1:])
		if err != nil {
			return err
		}
		resp, err := authClient(s).RoleRevokePermission(ctx,
			&pb.AuthRoleRevokePermissionRequest{Role: args[0], Key: key, RangeEnd: end})
		what := "key " + args[1]
		if len(end) > 0 {
			what = "range " + rangeText([]byte(args[1]), end)
		}
		if errors.Is(err, rpctypes.ErrGRPCPermissionNotGranted) {
			// Fail if another permission overlaps the keys, as after a wrong or missing --prefix: the role keeps access.
			role, readErr := authClient(s).RoleGet(ctx, &pb.AuthRoleGetRequest{Role: args[0]})
			for _, p := range role.GetPerm() {
				if keyrange.Of(p.GetKey(), p.GetRangeEnd()).Contains(key) || keyrange.Of(key, end).Contains(p.GetKey()) {
					return cmdline.WithHint(err, "The role has a permission for "+permittedKeys(s, p.GetKey(), p.GetRangeEnd())+".")
				}
			}
			// The role root may use all keys without a permission.
			s.AlreadySo(readErr == nil && args[0] != "root", "role %s has no permission for the %s", args[0], what)
		}
		return s.PrintChange(resp, err, "Permission of %s is revoked from role %s", what, args[0])
	})
	keys = cmdline.NewRangeFlags(cmd.Flags(), "revoke the permission for")
	return cmd
}

// showRole prints a role's permissions. In text output, they are preceded by the string in before.
func showRole(s *client.Session, resp *pb.AuthRoleGetResponse, role, before string) error {
	permissions := resp.GetPerm()
	if role == "root" && len(permissions) == 0 {
		permissions = []*authpb.Permission{{PermType: authpb.Permission_READWRITE, RangeEnd: []byte{0}}}
	}
	return s.PrintResponse(resp, client.Views{Text: func(w io.Writer) {
		cmdline.Printf(w, before+"Role %s\n", role)
		for _, list := range []struct {
			title   string
			without authpb.Permission_Type
		}{{"KV Read:", authpb.Permission_WRITE}, {"KV Write:", authpb.Permission_READ}} {
			fmt.Fprintln(w, list.title)
			for _, p := range permissions {
				if p.GetPermType() != list.without {
					fmt.Fprintf(w, "\t%s\n", permittedKeys(s, p.GetKey(), p.GetRangeEnd()))
				}
			}
		}
	}})
}

// permittedKeys describes the keys of a permission as etcdctl does.
func permittedKeys(s *client.Session, key, end []byte) string {
	text := rangeText(key, end)
	if len(end) == 0 {
		text = string(key)
	} else if len(key) > 0 && bytes.Equal(keyrange.Prefix(key).End(), end) {
		text += fmt.Sprintf(" (prefix %s)", key)
	}
	if s.Style == client.SimpleStyle {
		return text
	}
	return cmdline.Escape(text)
}

func rangeText(key, end []byte) string {
	if bytes.Equal(end, []byte{0}) {
		return fmt.Sprintf("[%s, <open ended>", key)
	}
	return fmt.Sprintf("[%s, %s)", key, end)
}
