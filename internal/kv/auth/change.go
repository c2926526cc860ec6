package auth

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// ErrNoPasswordUser is returned when a user without a password tries to authenticate
// with one, and when the hash of a new password is not valid base64. etcd has no variable
// for this error.
var ErrNoPasswordUser = status.Error(codes.Unknown, "auth: authentication failed, password was given for no password user")

// Write is a Pebble key and value that a request has changed. It stores a user, a role
// or the auth settings.
type Write struct{ Key, Value []byte } // Value is nil if the record was deleted

// Names returns the names of the users and roles that the given writes store or delete.
func Names(records []Write) (users, roles []string) {
	for _, r := range records {
		switch kind, name := mvcc.SplitAuthKey(r.Key); kind {
		case userKind:
			users = append(users, name)
		case roleKind:
			roles = append(roles, name)
		}
	}
	return users, roles
}

// Apply executes an auth request at the given log index, following etcd's rules. The request may change users or roles,
// enable or disable authentication, or issue a login token. Apply returns the new state (s if unchanged), the records
// to write, and a response with header h. It returns a gRPC error if the request is refused.
//
// Every change to users or roles increments the auth revision; a no-op request does not.
func (s *State) Apply(req proto.Message, index uint64, h *pb.ResponseHeader) (*State, []Write, proto.Message, error) {
	if r, ok := req.(*pb.InternalAuthenticateRequest); ok {
		token, err := s.authenticate(r, index)
		return s, nil, &pb.AuthenticateResponse{Header: h, Token: token}, err
	}
	e := edit{State: *s}
	e.users, e.roles = maps.Clone(s.users), maps.Clone(s.roles)
	resp, err := e.run(req, h)
	if err != nil || len(e.records) == 0 && e.enabled == s.enabled {
		return s, nil, resp, err
	}
	if e.enabled == s.enabled || s.enabled {
		e.revision++ // enabling authentication does not count as a change, as in etcd
	}
	e.set(settingsKind, "", &pb.AuthStatusResponse{Enabled: e.enabled, AuthRevision: e.revision})
	return &e.State, e.records, resp, e.err
}

// Replace returns a state with the given users and roles, and the records that must be
// written or deleted to replace the old state on disk.
func Replace(old *State, enabled bool, revision uint64, users []*authpb.User, roles []*authpb.Role) (*State, []Write, error) {
	e := edit{State: *New()}
	e.enabled, e.revision = enabled, revision
	for _, name := range old.Users() {
		e.deleteRecord(userKind, name)
	}
	for _, name := range old.Roles() {
		e.deleteRecord(roleKind, name)
	}
	for _, r := range roles {
		e.setRole(string(r.GetName()), r.GetKeyPermission())
	}
	for _, u := range users {
		e.setUser(u)
	}
	e.set(settingsKind, "", &pb.AuthStatusResponse{Enabled: enabled, AuthRevision: revision})
	return &e.State, e.records, e.err
}

// authenticate issues a login token for a user whose password was checked. The token consists of the random text in the
// request and the log index. From the index a member can tell whether the token was issued before the member started.
func (s *State) authenticate(r *pb.InternalAuthenticateRequest, index uint64) (token string, err error) {
	if !s.enabled {
		return "", rpctypes.ErrGRPCAuthNotEnabled
	}
	u := s.users[r.GetName()]
	if u == nil || u.GetOptions().GetNoPassword() {
		return "", rpctypes.ErrGRPCAuthFailed
	}
	return fmt.Sprintf("%s.%d", r.GetSimpleToken(), index), nil
}

// edit is a copy of the users and roles that one request modifies.
type edit struct {
	State
	records []Write
	err     error // first error of encoding a record
}

// run executes the request that changes users or roles.
func (e *edit) run(req proto.Message, h *pb.ResponseHeader) (resp proto.Message, err error) {
	switch r := req.(type) {
	case *pb.AuthEnableRequest:
		return &pb.AuthEnableResponse{Header: h}, e.enable()
	case *pb.AuthDisableRequest:
		e.enabled = false
		return &pb.AuthDisableResponse{Header: h}, nil
	case *pb.AuthUserAddRequest:
		return &pb.AuthUserAddResponse{Header: h}, e.userAdd(r)
	case *pb.AuthUserDeleteRequest:
		return &pb.AuthUserDeleteResponse{Header: h}, e.userDelete(r.GetName())
	case *pb.AuthUserChangePasswordRequest:
		return &pb.AuthUserChangePasswordResponse{Header: h}, e.userChangePassword(r)
	case *pb.AuthUserGrantRoleRequest:
		return &pb.AuthUserGrantRoleResponse{Header: h}, e.userGrantRole(r.GetUser(), r.GetRole())
	case *pb.AuthUserRevokeRoleRequest:
		return &pb.AuthUserRevokeRoleResponse{Header: h}, e.userRevokeRole(r.GetName(), r.GetRole())
	case *pb.AuthRoleAddRequest:
		return &pb.AuthRoleAddResponse{Header: h}, e.roleAdd(r.GetName())
	case *pb.AuthRoleDeleteRequest:
		return &pb.AuthRoleDeleteResponse{Header: h}, e.roleDelete(r.GetRole())
	case *pb.AuthRoleGrantPermissionRequest:
		return &pb.AuthRoleGrantPermissionResponse{Header: h}, e.roleGrant(r)
	case *pb.AuthRoleRevokePermissionRequest:
		return &pb.AuthRoleRevokePermissionResponse{Header: h}, e.roleRevoke(r)
	}
	return nil, fmt.Errorf("%T does not change users or roles", req)
}

// set encodes m, which is a user, a role or the auth settings, and adds it to the records
// to be stored. m must not be modified afterwards.
func (e *edit) set(kind byte, name string, m proto.Message) {
	value, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil && e.err == nil {
		e.err = fmt.Errorf("encode %T %q: %w", m, name, err)
	}
	e.records = append(e.records, Write{mvcc.AuthKey(kind, name), value})
}

func (e *edit) deleteRecord(kind byte, name string) {
	e.records = append(e.records, Write{Key: mvcc.AuthKey(kind, name)})
}

func (e *edit) setUser(u *authpb.User) {
	e.set(userKind, string(u.GetName()), u)
	e.users[string(u.GetName())] = e.account(u)
}

// setRolesOf replaces the roles of a user. roles must be sorted.
func (e *edit) setRolesOf(u *account, roles []string) {
	e.setUser(&authpb.User{Name: u.GetName(), Password: u.GetPassword(), Options: u.GetOptions(), Roles: roles})
}

// setRole replaces the permissions of a role, and updates those of its users.
func (e *edit) setRole(name string, permissions []*authpb.Permission) {
	r := &authpb.Role{Name: []byte(name), KeyPermission: permissions}
	e.set(roleKind, name, r)
	e.roles[name] = r
	for user, u := range e.users {
		if slices.Contains(u.GetRoles(), name) {
			e.users[user] = e.account(u.User)
		}
	}
}

func (e *edit) enable() error {
	switch root := e.users[rootName]; {
	case e.enabled:
	case root == nil:
		return rpctypes.ErrGRPCRootUserNotExist
	case !root.root:
		return rpctypes.ErrGRPCRootRoleNotExist
	}
	e.enabled = true
	return nil
}

func (e *edit) userAdd(r *pb.AuthUserAddRequest) error {
	if r.GetName() == "" {
		return rpctypes.ErrGRPCUserEmpty
	}
	if e.users[r.GetName()] != nil {
		return rpctypes.ErrGRPCUserAlreadyExist
	}
	options := r.GetOptions()
	if options == nil {
		options = &authpb.UserAddOptions{}
	}
	return e.setPassword(&authpb.User{Name: []byte(r.GetName()), Options: options}, r.GetHashedPassword())
}

func (e *edit) userChangePassword(r *pb.AuthUserChangePasswordRequest) error {
	u := e.users[r.GetName()]
	if u == nil {
		return rpctypes.ErrGRPCUserNotFound
	}
	return e.setPassword(&authpb.User{Name: u.GetName(), Roles: u.GetRoles(), Options: u.GetOptions()}, r.GetHashedPassword())
}

// setPassword stores u with a new password hash, which is given in base64.
func (e *edit) setPassword(u *authpb.User, hash string) (err error) {
	if !u.GetOptions().GetNoPassword() {
		if u.Password, err = base64.StdEncoding.DecodeString(hash); err != nil {
			return ErrNoPasswordUser // same error as in etcd
		}
	}
	e.setUser(u)
	return nil
}

func (e *edit) userDelete(name string) error {
	if e.enabled && name == rootName {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	if e.users[name] == nil {
		return rpctypes.ErrGRPCUserNotFound
	}
	e.deleteRecord(userKind, name)
	delete(e.users, name)
	return nil
}

// userGrantRole grants a role. The role root can be granted even if it does not exist.
func (e *edit) userGrantRole(name, role string) error {
	user := e.users[name]
	if user == nil {
		return rpctypes.ErrGRPCUserNotFound
	}
	if role != rootName && e.roles[role] == nil {
		return rpctypes.ErrGRPCRoleNotFound
	}
	if at, granted := slices.BinarySearch(user.GetRoles(), role); !granted {
		e.setRolesOf(user, slices.Insert(slices.Clone(user.GetRoles()), at, role))
	}
	return nil
}

func (e *edit) userRevokeRole(name, role string) error {
	if e.enabled && name == rootName && role == rootName {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	user := e.users[name]
	if user == nil {
		return rpctypes.ErrGRPCUserNotFound
	}
	if !e.revokeRole(user, role) {
		return rpctypes.ErrGRPCRoleNotGranted
	}
	return nil
}

// revokeRole revokes a role and reports whether the user had it.
func (e *edit) revokeRole(u *account, role string) bool {
	at, granted := slices.BinarySearch(u.GetRoles(), role)
	if granted {
		e.setRolesOf(u, slices.Delete(slices.Clone(u.GetRoles()), at, at+1))
	}
	return granted
}

func (e *edit) roleAdd(name string) error {
	if name == "" {
		return rpctypes.ErrGRPCRoleEmpty
	}
	if e.roles[name] != nil {
		return rpctypes.ErrGRPCRoleAlreadyExist
	}
	e.setRole(name, nil)
	return nil
}

// roleDelete deletes a role and revokes it from all users.
func (e *edit) roleDelete(name string) error {
	if e.enabled && name == rootName {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	if e.roles[name] == nil {
		return rpctypes.ErrGRPCRoleNotFound
	}
	e.deleteRecord(roleKind, name)
	delete(e.roles, name)
	for _, user := range e.Users() {
		e.revokeRole(e.users[user], name)
	}
	return nil
}

// roleGrant adds a permission to a role. If the role has a permission for the same key
// and range_end, that permission is replaced. etcd differs: if several permissions start
// at the same key, it may keep the old permission as well.
func (e *edit) roleGrant(r *pb.AuthRoleGrantPermissionRequest) error {
	p := r.GetPerm()
	if p == nil {
		return rpctypes.ErrGRPCPermissionNotGiven
	}
	if len(p.GetKey()) == 0 || keyrange.Of(p.GetKey(), p.GetRangeEnd()).Empty() {
		return rpctypes.ErrGRPCInvalidAuthMgmt
	}
	role := e.roles[r.GetName()]
	if role == nil {
		return rpctypes.ErrGRPCRoleNotFound
	}
	added := &authpb.Permission{Key: p.GetKey(), RangeEnd: p.GetRangeEnd(), PermType: p.GetPermType()}
	perms := slices.Clone(role.GetKeyPermission())
	if at := slices.IndexFunc(perms, sameRange(p.GetKey(), p.GetRangeEnd())); at >= 0 {
		perms[at] = added
	} else {
		perms = append(perms, added)
		slices.SortStableFunc(perms, func(a, b *authpb.Permission) int { return bytes.Compare(a.GetKey(), b.GetKey()) })
	}
	e.setRole(r.GetName(), perms)
	return nil
}

func (e *edit) roleRevoke(r *pb.AuthRoleRevokePermissionRequest) error {
	role := e.roles[r.GetRole()]
	if role == nil {
		return rpctypes.ErrGRPCRoleNotFound
	}
	perms := slices.DeleteFunc(slices.Clone(role.GetKeyPermission()), sameRange(r.GetKey(), r.GetRangeEnd()))
	if len(perms) == len(role.GetKeyPermission()) {
		return rpctypes.ErrGRPCPermissionNotGranted
	}
	e.setRole(r.GetRole(), perms)
	return nil
}

// sameRange returns a function that reports whether a permission has this key and
// range_end.
func sameRange(key, end []byte) func(*authpb.Permission) bool {
	return func(p *authpb.Permission) bool {
		return bytes.Equal(p.GetKey(), key) && bytes.Equal(p.GetRangeEnd(), end)
	}
}
