package etcdapi

import (
	"context"
	"errors"
	"net/http"

	"golang.org/x/crypto/bcrypt"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// checkPermission returns an error unless the caller of a gRPC call is root or a user, if p requires that.
func (s *Server) checkPermission(ctx context.Context, p route.Permission) error {
	if p != route.Root && p != route.User {
		return nil
	}
	if o := s.cfg.Store.AuthOutlook(wholeLog); !o.Partial && !o.Common.Enabled() {
		return nil
	}
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	switch auth, c, err := s.access(ctx); {
	case err != nil:
		return err
	case p == route.Root:
		return auth.MayAdminister(c)
	case auth.Enabled() && c == kv.Caller{}:
		return kv.ErrUserEmpty
	}
	return nil
}

// AdmitHTTP authorizes an HTTP request. This member must have caught up to the required state, and the sender must have
// root access, or be any user if the route's permission is [route.User]. If authentication is enabled, the sender is
// identified by Basic authentication, a login token or a client certificate. AdmitHTTP returns etcd's errors.
//
// The caller must already have refused cross-origin requests, because browsers attach passwords and certificates to
// those too. It must also have read the body, because permissions may change while the body arrives.
func (s *Server) AdmitHTTP(r *http.Request, required route.State) error {
	ctx := s.HTTPContext(r)
	if required >= route.SinceJoinOrCertificate && s.hasRootCertificate(ctx) {
		return nil
	}
	member := s.isMember()
	if err := s.awaitState(ctx, httpRequest, route.Rule{State: required}); err != nil {
		return err
	}
	name, _, basic := r.BasicAuth()
	auth, err := s.usersForPassword(ctx, name)
	switch {
	case err != nil:
		return err
	case !auth.Enabled() && !member && s.cfg.Auth.RootPassword != "":
		return s.checkRootPassword(r)
	case !auth.Enabled():
		return nil
	}
	if basic {
		if err := s.checkBasic(r, auth); err != nil {
			return err
		}
		return mayUseRoute(r, auth, kv.Caller{Name: name, Revision: auth.Revision()})
	}
	auth, c, err := s.access(ctx)
	if err != nil {
		return err
	}
	return mayUseRoute(r, auth, c)
}

// mayUseRoute returns an error unless c may use r's route. Root may use any route, other users only [route.User]
// routes.
func mayUseRoute(r *http.Request, auth *kv.Auth, c kv.Caller) error {
	switch err := auth.MayAdminister(c); {
	case !errors.Is(err, kv.ErrPermissionDenied), route.RequestOf(r.Context()).Permission != route.User:
		return err
	case errors.Is(auth.MayRead(c, []byte{0}, nil), kv.ErrAuthOldRevision): // the password may have changed since the login
		return kv.ErrAuthOldRevision
	}
	return nil
}

// usersForPassword returns the auth state against which the Basic credentials of an HTTP request are checked.
func (s *Server) usersForPassword(ctx context.Context, name string) (*kv.Auth, error) {
	if err := s.awaitChangesOf(ctx, name); err != nil {
		return nil, s.toGRPC(err)
	}
	o, err := s.usersInLog(ctx)
	return o.Common, s.toGRPC(err)
}

// checkBasic verifies r's HTTP basic authentication credentials, and records the result for the audit log.
func (s *Server) checkBasic(r *http.Request, auth *kv.Auth) error {
	name, password, _ := r.BasicAuth()
	err := s.checkPassword(s.HTTPContext(r), auth, name, password)
	route.RequestOf(r.Context()).NotePassword(name, err == nil)
	return err
}

// checkRootPassword is like checkBasic for a node that has no users yet. It accepts only root with the
// configured password.
func (s *Server) checkRootPassword(r *http.Request) error {
	name, password, ok := r.BasicAuth()
	if !ok {
		return kv.ErrUserEmpty
	}
	// Use bcrypt as in a normal login, so that passwords can't be guessed faster on a node that has no users yet.
	ctx, right := s.HTTPContext(r), false
	compare := func() {
		right = name == rootName && bcrypt.CompareHashAndPassword(s.rootHash(), []byte(password)) == nil
	}
	if err := s.passwords.Run(ctx, s.client(ctx), compare); err != nil {
		return s.toGRPC(err)
	}
	route.RequestOf(r.Context()).NotePassword(name, right)
	if !right {
		return kv.ErrAuthFailed
	}
	return nil
}
