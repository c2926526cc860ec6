package etcdapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// AuthEnabled reports whether authentication is enabled, or will be by an unapplied command in this member's log.
func (s *Server) AuthEnabled() bool { return s.cfg.Store.AuthOutlook(wholeLog).Common.Enabled() }

// KnowsUsers reports whether this member has its cluster's list of users, though perhaps an outdated one. While it
// returns false, callers must not grant access based on [Server.AuthEnabled] or [Server.HasUser], because an empty
// store looks as if authentication were disabled.
func (s *Server) KnowsUsers() bool {
	return s.hasLocalState() && (s.cfg.Auth.RootPassword == "" || s.cfg.Store.Auth().Enabled() || s.hasEnabledAuth())
}

// AwaitUsers waits until [Server.KnowsUsers] returns true. It returns at once on a node that has not joined a
// cluster. The errors are etcd's.
func (s *Server) AwaitUsers(ctx context.Context) error {
	if !s.isMember() {
		return nil
	}
	if err := s.awaitAuth(ctx); err != nil {
		return err
	}
	return s.toGRPC(s.catchUp(ctx, route.Local))
}

// HasUser reports whether a user exists in the state that this member has applied, and no command in its log deletes
// the user.
func (s *Server) HasUser(name string) bool {
	_, exists := s.cfg.Store.AuthOutlook(wholeLog).Common.User(name)
	return exists
}

// SyncUsers waits until this member has applied all changes of users that were committed before the call. The
// errors are etcd's.
func (s *Server) SyncUsers(ctx context.Context) error {
	return s.toGRPC(s.catchUp(ctx, route.Latest))
}

// LoggedIn reports whether ctx carries the login token of an existing user. It returns false if there is no token or
// authentication is disabled. If the token is invalid, it returns etcd's error.
func (s *Server) LoggedIn(ctx context.Context) (bool, error) {
	if !HasToken(ctx) {
		return false, nil
	}
	if err := s.AwaitUsers(ctx); err != nil {
		return false, err
	}
	_, c, err := s.access(ctx)
	if err != nil {
		return false, err
	}
	return c.Name != "" && s.HasUser(c.Name), nil // the signed token of another program outlives its user
}

// awaitNewLogin reports whether a stream that has met err should end with Unavailable, so that its client logs in again.
// It pauses before it returns true, because the client may retry at once.
//
// etcd's Go client logs in for each stream. That helps if users or roles changed just after its login, or if another
// member has issued a local token. A client with a fixed token would retry for ever, so only a recent token counts.
func (s *Server) awaitNewLogin(ctx context.Context, err error) bool {
	switch jwt, token := s.cfg.Auth.JWT, LoginToken(ctx); {
	case !IsGoClient(ctx):
		return false
	case jwt != nil:
		return errors.Is(err, kv.ErrAuthOldRevision) && jwt.issuedWithin(token, s.cfg.RequestTimeout) &&
			wait.Sleep(ctx, undecidedRetry) == nil
	default:
		// The client may take turns between two members until writes resume, and each login costs a bcrypt hash.
		return errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) && isRecentLocalToken(token) && wait.Sleep(ctx, time.Second) == nil
	}
}

// LoggedInHTTP is like [Server.LoggedIn] for an HTTP request. It also accepts HTTP Basic authentication.
func (s *Server) LoggedInHTTP(r *http.Request) (bool, error) {
	ctx := s.HTTPContext(r)
	name, _, ok := r.BasicAuth()
	if !ok {
		return s.LoggedIn(ctx)
	}
	if err := s.AwaitUsers(ctx); err != nil || !s.AuthEnabled() {
		return false, err
	}
	auth, err := s.usersForPassword(ctx, name)
	if err == nil {
		err = s.checkBasic(r, auth)
	}
	return err == nil, err
}
