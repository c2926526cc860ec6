package etcdapi

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/setting"
	"github.com/musterhq/muster/internal/wait"
)

// rootName is the name of both the administrator and the administrator's role.
const rootName = "root"

var errAuthPending = status.Error(codes.Unavailable,
	"muster: this member has not enabled authentication yet; `muster why` shows what it waits for")

// hashRootPassword returns the hash of a.RootPassword. If it fails, it returns nil, which matches no password.
func (a Authentication) hashRootPassword() []byte {
	hash, _ := bcrypt.GenerateFromPassword([]byte(a.RootPassword), a.BcryptCost) // a cost of 0 means the default
	return hash
}

// EnableAuth enables authentication with [Authentication.RootPassword], unless that is empty or
// authentication is enabled already. It retries until it succeeds or ctx ends. Call it when
// the member is ready. Several members may call it at the same time.
func (s *Server) EnableAuth(ctx context.Context) {
	for s.cfg.Auth.RootPassword != "" && !wait.IsClosed(s.ending) {
		err := s.tryEnableAuth(ctx)
		if auth := s.cfg.Store.Auth(); auth.Enabled() { // perhaps by another member
			s.authEnabled.Store(true)
			if errors.Is(s.checkPassword(ctx, auth, rootName, s.cfg.Auth.RootPassword), kv.ErrAuthFailed) {
				s.cfg.Log.Warn(setting.Overridden, "setting", "root password", "advice", "change it with `muster user passwd root`")
			}
			return
		}
		s.cfg.Log.Warn("can't enable authentication yet; clients are refused", "err", err)
		if wait.Sleep(ctx, time.Second) != nil {
			return
		}
	}
}

// tryEnableAuth creates the user root and enables authentication. Its requests have no
// user, so they fail without effect if another member enables authentication first.
func (s *Server) tryEnableAuth(ctx context.Context) error {
	if s.cfg.Store.Auth().Enabled() {
		return nil
	}
	service, password := &authService{Server: s}, s.cfg.Auth.RootPassword
	_, err := service.UserAdd(ctx, &pb.AuthUserAddRequest{Name: rootName, Password: password})
	if errors.Is(err, kv.ErrUserAlreadyExist) {
		_, err = service.UserChangePassword(ctx, &pb.AuthUserChangePasswordRequest{Name: rootName, Password: password})
	}
	if err != nil {
		return err
	}
	if _, err := service.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: rootName, Role: rootName}); err != nil {
		return err
	}
	_, err = service.AuthEnable(ctx, &pb.AuthEnableRequest{})
	return err
}

// authPending reports whether a root password is configured, and authentication has not been enabled yet. Once
// EnableAuth has succeeded, root may disable authentication.
func (s *Server) authPending() bool {
	return s.cfg.Auth.RootPassword != "" && !s.authEnabled.Load() && !s.cfg.Store.Auth().Enabled()
}

// authPendingAhead is like authPending, but is false as soon as the command that enables authentication is committed.
func (s *Server) authPendingAhead() bool {
	return s.cfg.Auth.RootPassword != "" && !s.authEnabled.Load() && !s.usersAhead().Auth.Enabled()
}
