package etcdapi

import (
	"context"
	"errors"
	"log/slog"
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
// authentication is enabled already. It retries until it succeeds or ctx ends. It must be called
// only once, but several members may call it at the same time.
func (s *Server) EnableAuth(ctx context.Context, log *slog.Logger) {
	for s.cfg.Auth.RootPassword != "" && s.cfg.Ready(ctx) == nil {
		err := s.tryEnableAuth(ctx)
		if auth := s.cfg.Store.Auth(); auth.Enabled() { // perhaps by another member
			close(s.authEnabled)
			if errors.Is(s.checkPassword(ctx, auth, rootName, s.cfg.Auth.RootPassword), kv.ErrAuthFailed) {
				log.Warn(setting.Overridden, "setting", "root password", "advice", "change it with `muster user passwd root`")
			}
			return
		}
		log.Warn("can't enable authentication yet; clients are refused", "err", err)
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

// awaitAuth waits until EnableAuth has succeeded, if a root password is configured.
// Otherwise a client could use a new cluster without a password.
func (s *Server) awaitAuth(ctx context.Context) error {
	if s.cfg.Auth.RootPassword == "" || s.cfg.Store.Auth().Enabled() {
		return nil
	}
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	select {
	case <-s.authEnabled:
		return nil
	case <-s.ending:
	case <-ctx.Done():
	}
	return errAuthPending
}

// hasEnabledAuth reports whether EnableAuth has succeeded. Root may have disabled authentication since then.
func (s *Server) hasEnabledAuth() bool { return wait.IsClosed(s.authEnabled) }
