package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/cmd/muster/internal/exit"
	"github.com/musterhq/muster/internal/etcd/keyrange"
)

func (a *app) roleCommand() *cobra.Command {
	remove := a.smallCommand("delete ROLE", "Delete a role", func(ctx context.Context, s *session, args []string) error {
		resp, err := s.auth().RoleDelete(ctx, &pb.AuthRoleDeleteRequest{Role: args[0]})
		return s.confirm(resp, err, "Role %s deleted", args[0])
	})
	remove.Aliases = []string{"del"}
	return commandGroup("role", "Add, change, delete and list roles, which permit users to read and write keys",
		a.grantPermissionCommand(), a.revokePermissionCommand(), remove,
		a.smallCommand("add ROLE", "Add a role", func(ctx context.Context, s *session, args []string) error {
			resp, err := s.auth().RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: args[0]})
			return s.confirm(resp, err, "Role %s created", args[0])
		}),
		a.smallCommand("get ROLE", "Show the permissions of a role", func(ctx context.Context, s *session, args []string) error {
			return s.showRole(ctx, args[0], "")
		}),
		a.smallCommand("list", "List the roles", func(ctx context.Context, s *session, _ []string) error {
			resp, err := s.auth().RoleList(ctx, &pb.AuthRoleListRequest{})
			return s.printNames(resp, err, resp.GetRoles())
		}))
}

func (a *app) grantPermissionCommand() *cobra.Command {
	var keys *rangeFlags
	const use, short = "grant-permission ROLE read|write|readwrite KEY [END]", "Permit a role to use a key or a range"
	cmd := a.smallCommand(use, short, func(ctx context.Context, s *session, args []string) error {
		kind, known := authpb.Permission_Type_value[strings.ToUpper(args[1])]
		if !known {
			return exit.Usagef("permission %q: want read, write or readwrite", args[1])
		}
		key, end, err := keys.parse(args[2:])
		if err != nil {
			return err
		}
		permission := &authpb.Permission{PermType: authpb.Permission_Type(kind), Key: key, RangeEnd: end}
		resp, err := s.auth().RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: args[0], Perm: permission})
		return s.confirm(resp, err, "Role %s updated", args[0])
	})
	keys = newRangeFlags(cmd.Flags(), "permit")
	return cmd
}

func (a *app) revokePermissionCommand() *cobra.Command {
	var keys *rangeFlags
	const use, short = "revoke-permission ROLE KEY [END]", "Take a permission from a role; name the keys as when it was granted"
	cmd := a.smallCommand(use, short, func(ctx context.Context, s *session, args []string) error {
		key, end, err := keys.parse(args[1:])
		if err != nil {
			return err
		}
		resp, err := s.auth().RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: args[0], Key: key, RangeEnd: end})
		what := "key " + args[1]
		if len(end) > 0 {
			what = "range " + rangeText([]byte(args[1]), end)
		}
		return s.confirm(resp, err, "Permission of %s is revoked from role %s", what, args[0])
	})
	keys = newRangeFlags(cmd.Flags(), "revoke the permission for")
	return cmd
}

// showRole prints the permissions of a role. The argument before is printed first.
func (s *session) showRole(ctx context.Context, role, before string) error {
	resp, err := s.auth().RoleGet(ctx, &pb.AuthRoleGetRequest{Role: role})
	if role == "root" && before != "" && errors.Is(err, rpctypes.ErrGRPCRoleNotFound) { // root can be granted without `role add`
		resp, err = &pb.AuthRoleGetResponse{}, nil
	}
	if err != nil {
		return err
	}
	permissions := resp.GetPerm()
	if role == "root" && len(permissions) == 0 {
		permissions = []*authpb.Permission{{PermType: authpb.Permission_READWRITE, RangeEnd: []byte{0}}}
	}
	return s.printResponse(resp, views{text: func(w io.Writer) {
		printf(w, before+"Role %s\n", role)
		for _, list := range []struct {
			title   string
			without authpb.Permission_Type
		}{{"KV Read:", authpb.Permission_WRITE}, {"KV Write:", authpb.Permission_READ}} {
			fmt.Fprintln(w, list.title)
			for _, p := range permissions {
				if p.GetPermType() != list.without {
					fmt.Fprintf(w, "\t%s\n", s.permittedKeys(p.GetKey(), p.GetRangeEnd()))
				}
			}
		}
	}})
}

// permittedKeys describes the keys of a permission as etcdctl does.
func (s *session) permittedKeys(key, end []byte) string {
	text := rangeText(key, end)
	if len(end) == 0 {
		text = string(key)
	} else if len(key) > 0 && bytes.Equal(keyrange.Prefix(key).End(), end) {
		text += fmt.Sprintf(" (prefix %s)", key)
	}
	if s.style == simpleStyle {
		return text
	}
	return escape(text)
}

func rangeText(key, end []byte) string {
	if bytes.Equal(end, []byte{0}) {
		return fmt.Sprintf("[%s, <open ended>", key)
	}
	return fmt.Sprintf("[%s, %s)", key, end)
}
