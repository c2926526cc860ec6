package etcdapi

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
)

type authService struct {
	pb.UnsafeAuthServer
	*Server
}

// Credentials revokes client certificates and cluster tokens when the users change. For example, a deleted user's
// certificates must stop working. [muster.Authority] documents the methods.
type Credentials interface {
	Review(ctx context.Context) error
	RevokeUser(ctx context.Context, name string) error
}

// changeAuth proposes a change of users or roles. The state machine checks whether
// the caller may make it.
func changeAuth[Resp response](ctx context.Context, s *authService, r proto.Message) (Resp, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	var none Resp
	if err := s.confirmLogin(ctx); err != nil {
		return none, err
	}
	if c := s.cfg.Credentials; c != nil {
		// First revoke any remaining certificates of deleted users. If this change recreated such a user, a later
		// review would mistake the old certificates for the new user's.
		if err := c.Review(ctx); err != nil {
			return none, s.toGRPC(err)
		}
		defer c.Review(ctx) //nolint:errcheck // the periodic review repeats it
	}
	return write[Resp](ctx, s.Server, r)
}

// readAuth returns the current users and roles, and the caller. It uses a read index,
// whereas etcd proposes an entry.
func (s *authService) readAuth(ctx context.Context) (*kv.Auth, kv.Caller, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	if err := s.readIndex(ctx); err != nil {
		return nil, kv.Caller{}, s.toGRPC(err)
	}
	auth := s.cfg.Store.Auth() // first, because a caller has no name until authentication is enabled
	c, err := s.caller(ctx)
	return auth, c, s.toGRPC(err)
}

// readAuthAsRoot is readAuth for requests that only root may send.
func (s *authService) readAuthAsRoot(ctx context.Context) (*kv.Auth, error) {
	auth, c, err := s.readAuth(ctx)
	if err != nil {
		return nil, err
	}
	return auth, auth.MayAdminister(c)
}

func (s *authService) AuthEnable(ctx context.Context, r *pb.AuthEnableRequest) (*pb.AuthEnableResponse, error) {
	return changeAuth[*pb.AuthEnableResponse](ctx, s, r)
}

func (s *authService) AuthDisable(ctx context.Context, r *pb.AuthDisableRequest) (*pb.AuthDisableResponse, error) {
	return changeAuth[*pb.AuthDisableResponse](ctx, s, r)
}

func (s *authService) AuthStatus(ctx context.Context, _ *pb.AuthStatusRequest) (*pb.AuthStatusResponse, error) {
	auth, _, err := s.readAuth(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.AuthStatusResponse{Header: s.header(), Enabled: auth.Enabled(), AuthRevision: auth.Revision()}, nil
}

// Authenticate implements etcd's Auth.Authenticate. It checks the password before proposing the login, because bcrypt
// is slow, and proposes it again if users or roles change in between.
//
// It doesn't wait for committed entries to be applied. That would delay lease renewals, because etcd's client logs in
// for each new stream.
func (s *authService) Authenticate(ctx context.Context, r *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	var checked *kv.Auth // the users against which the password was checked
	for {
		o, err := s.readUsers(ctx)
		if err != nil {
			return nil, s.toGRPC(err)
		}
		if checked == nil || !o.Auth.Enabled() || !samePassword(checked, o.Auth, r.GetName()) {
			if err := s.checkPassword(ctx, o.Auth, r.GetName(), r.GetPassword()); err != nil {
				return nil, err
			}
			if checked = o.Auth; s.cfg.Store.AuthOutlook(wholeLog).Auth.Revision() != checked.Revision() {
				continue // the login token would be outdated from the start
			}
		}
		resp, err := s.grantToken(ctx, o.Auth, r.GetName())
		if !errors.Is(err, kv.ErrAuthOldRevision) || ctx.Err() != nil {
			return resp, err
		}
	}
}

func (s *authService) grantToken(ctx context.Context, auth *kv.Auth, user string) (*pb.AuthenticateResponse, error) {
	c := kv.Caller{Name: user, Revision: auth.Revision()}
	if jwt := s.cfg.Auth.JWT; jwt != nil {
		token, err := jwt.sign(loginClaims{c, passwordID(auth, user)})
		if err != nil {
			return nil, status.Error(codes.Unknown, err.Error())
		}
		return &pb.AuthenticateResponse{Header: s.header(), Token: token}, nil
	}
	secret := rand.Text()
	r := &pb.InternalAuthenticateRequest{Name: c.Name, SimpleToken: hashSecret(secret)}
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	command, err := kv.Encode(r)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	command = kv.EncodeAs(c, command)
	index, err := s.cfg.Node.Commit(ctx, command)
	for errors.Is(err, muster.ErrUnknownOutcome) && wait.Sleep(ctx, wait.PollInterval) == nil { // the leader has changed
		index, err = s.cfg.Node.Commit(ctx, command)
	}
	if errors.Is(err, muster.ErrTooFewCopies) {
		return s.grantLocalToken(ctx, c, secret)
	}
	if err != nil {
		return nil, s.toGRPC(err)
	}
	o, err := s.usersAt(ctx, index)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	token := fmt.Sprintf("%s.%d", secret, index)
	if _, ok := s.simpleUserIn(o, token); !ok && o.Auth.Revision() != c.Revision {
		return nil, kv.ErrAuthOldRevision
	}
	return &pb.AuthenticateResponse{Header: s.header(), Token: token}, nil
}

// grantLocalToken returns a login token that only this member knows, so that users can still log in and read while the
// cluster refuses writes. If another member refuses the token, the client logs in again.
func (s *authService) grantLocalToken(ctx context.Context, c kv.Caller, secret string) (*pb.AuthenticateResponse, error) {
	applied, err := s.cfg.Node.ReadIndex(ctx)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	secret = fmt.Sprintf(localPrefix, time.Now().Unix()) + secret
	s.cfg.Auth.Tokens.Grant(fmt.Sprintf("%s.%d", hashSecret(secret), applied), c.Name)
	// Fail if users or roles have changed since the password was checked. Deleting a user or changing a password
	// revokes only the tokens that exist at that time, so it would have missed the token that was just granted.
	if s.cfg.Store.AuthOutlook(wholeLog).Auth.Revision() != c.Revision {
		return nil, kv.ErrAuthOldRevision
	}
	return &pb.AuthenticateResponse{Header: s.header(), Token: fmt.Sprintf("%s.%d", secret, applied)}, nil
}

func (s *authService) UserAdd(ctx context.Context, r *pb.AuthUserAddRequest) (*pb.AuthUserAddResponse, error) {
	if err := s.refuseSame(ctx, r.GetName(), r.GetPassword(), r.GetOptions().GetNoPassword()); err != nil {
		return nil, err
	}
	hashed := &pb.AuthUserAddRequest{Name: r.GetName(), Options: r.GetOptions()}
	if !r.GetOptions().GetNoPassword() {
		var err error
		if hashed.HashedPassword, err = s.hashPassword(ctx, r.GetName(), r.GetPassword()); err != nil {
			return nil, err
		}
	}
	return changeAuth[*pb.AuthUserAddResponse](ctx, s, hashed)
}

// UserGet implements etcd's Auth.UserGet. Users may read their own roles.
func (s *authService) UserGet(ctx context.Context, r *pb.AuthUserGetRequest) (*pb.AuthUserGetResponse, error) {
	auth, c, err := s.readAuth(ctx)
	if err != nil {
		return nil, err
	}
	if err := auth.MayAdminister(c); err != nil && r.GetName() != c.Name {
		return nil, err
	}
	u, ok := auth.User(r.GetName())
	if !ok {
		return nil, kv.ErrUserNotFound
	}
	return &pb.AuthUserGetResponse{Header: s.header(), Roles: u.GetRoles()}, nil
}

func (s *authService) UserList(ctx context.Context, _ *pb.AuthUserListRequest) (*pb.AuthUserListResponse, error) {
	auth, err := s.readAuthAsRoot(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.AuthUserListResponse{Header: s.header(), Users: auth.Users()}, nil
}

// UserDelete implements etcd's Auth.UserDelete. It revokes the user's certificates first, so that they can never be
// valid for a later user of the same name, even if this member crashes in between.
func (s *authService) UserDelete(ctx context.Context, r *pb.AuthUserDeleteRequest) (*pb.AuthUserDeleteResponse, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	if c := s.cfg.Credentials; c != nil {
		auth, err := s.readAuthAsRoot(ctx)
		if err != nil {
			return nil, err
		}
		if _, exists := auth.User(r.GetName()); !exists {
			return nil, kv.ErrUserNotFound
		}
		if !s.cfg.Store.Migration().ReadOnly() { // otherwise the store refuses the deletion
			if err := c.RevokeUser(ctx, r.GetName()); err != nil {
				return nil, s.toGRPC(err)
			}
		}
	}
	return changeAuth[*pb.AuthUserDeleteResponse](ctx, s, r)
}

// UserChangePassword implements etcd's Auth.UserChangePassword. As in etcd, the
// request may contain a hash instead of a password.
func (s *authService) UserChangePassword(
	ctx context.Context, r *pb.AuthUserChangePasswordRequest,
) (*pb.AuthUserChangePasswordResponse, error) {
	if err := s.refuseSame(ctx, r.GetName(), r.GetPassword(), false); err != nil {
		return nil, err
	}
	hashed := &pb.AuthUserChangePasswordRequest{Name: r.GetName(), HashedPassword: r.GetHashedPassword()}
	if r.GetPassword() != "" {
		var err error
		if hashed.HashedPassword, err = s.hashPassword(ctx, r.GetName(), r.GetPassword()); err != nil {
			return nil, err
		}
	}
	return changeAuth[*pb.AuthUserChangePasswordResponse](ctx, s, hashed)
}

func (s *authService) UserGrantRole(ctx context.Context, r *pb.AuthUserGrantRoleRequest) (*pb.AuthUserGrantRoleResponse, error) {
	return changeAuth[*pb.AuthUserGrantRoleResponse](ctx, s, r)
}

func (s *authService) UserRevokeRole(ctx context.Context, r *pb.AuthUserRevokeRoleRequest) (*pb.AuthUserRevokeRoleResponse, error) {
	return changeAuth[*pb.AuthUserRevokeRoleResponse](ctx, s, r)
}

func (s *authService) RoleAdd(ctx context.Context, r *pb.AuthRoleAddRequest) (*pb.AuthRoleAddResponse, error) {
	return changeAuth[*pb.AuthRoleAddResponse](ctx, s, r)
}

// RoleGet implements etcd's Auth.RoleGet. Users may read the roles that they have.
func (s *authService) RoleGet(ctx context.Context, r *pb.AuthRoleGetRequest) (*pb.AuthRoleGetResponse, error) {
	auth, c, err := s.readAuth(ctx)
	if err != nil {
		return nil, err
	}
	if err := auth.MayAdminister(c); err != nil && !auth.HasRole(c.Name, r.GetRole()) {
		return nil, err
	}
	role, ok := auth.Role(r.GetRole())
	if !ok {
		return nil, kv.ErrRoleNotFound
	}
	resp := &pb.AuthRoleGetResponse{Header: s.header(), Perm: role.GetKeyPermission()}
	if r.GetRole() == rootName {
		resp.Perm = []*authpb.Permission{{PermType: authpb.Permission_READWRITE, Key: []byte{}, RangeEnd: []byte{0}}}
	}
	return resp, nil
}

func (s *authService) RoleList(ctx context.Context, _ *pb.AuthRoleListRequest) (*pb.AuthRoleListResponse, error) {
	auth, err := s.readAuthAsRoot(ctx)
	if err != nil {
		return nil, err
	}
	return &pb.AuthRoleListResponse{Header: s.header(), Roles: auth.Roles()}, nil
}

func (s *authService) RoleDelete(ctx context.Context, r *pb.AuthRoleDeleteRequest) (*pb.AuthRoleDeleteResponse, error) {
	return changeAuth[*pb.AuthRoleDeleteResponse](ctx, s, r)
}

func (s *authService) RoleGrantPermission(
	ctx context.Context, r *pb.AuthRoleGrantPermissionRequest,
) (*pb.AuthRoleGrantPermissionResponse, error) {
	return changeAuth[*pb.AuthRoleGrantPermissionResponse](ctx, s, r)
}

func (s *authService) RoleRevokePermission(
	ctx context.Context, r *pb.AuthRoleRevokePermissionRequest,
) (*pb.AuthRoleRevokePermissionResponse, error) {
	return changeAuth[*pb.AuthRoleRevokePermissionResponse](ctx, s, r)
}
