package etcdapi

import (
	"context"
	"net/http"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// AuthEnabled reports whether authentication is enabled, or will be by an unapplied command in this member's log.
func (s *Server) AuthEnabled() bool { return s.cfg.Store.AuthOutlook(wholeLog).Common.Enabled() }

// KnowsUsers reports whether this member has its cluster's list of users, though perhaps an outdated one. While it
// returns false, callers must not grant access based on [Server.AuthEnabled] or [Server.HasUser], because an empty
// store looks as if authentication were disabled.
func (s *Server) KnowsUsers() bool {
	return s.hasLocalState() && !s.authPending()
}

// AwaitUsers waits until [Server.KnowsUsers] returns true. It returns at once on a node that has not joined a
// cluster. The errors are etcd's.
func (s *Server) AwaitUsers(ctx context.Context) error {
	if !s.isMember() {
		return nil
	}
	return s.awaitState(ctx, userLookup, route.Rule{State: route.Local})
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
	if !hasToken(ctx) {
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
