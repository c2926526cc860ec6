package etcdapi

import (
	"context"
	"errors"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// admitUnary is the admission interceptor for unary calls. It checks for a leader (if the client requires one), for the
// caller's permission, and for space in the store.
func (s *Server) admitUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if s.cfg.Exempt(info.FullMethod) {
		return next(ctx, req)
	}
	return s.requireLeaderUnary(ctx, info.FullMethod, req, func(ctx context.Context) (any, error) {
		if err := s.admit(ctx, info.FullMethod, req); err != nil {
			return nil, err
		}
		reserved, err := s.admitGrowth(ctx, req)
		if err != nil {
			return nil, err
		}
		if reserved > 0 {
			defer s.cfg.Reserve.Done(reserved)
		}
		return s.handleUnary(ctx, req, next)
	})
}

func (s *Server) admitStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if s.cfg.Exempt(info.FullMethod) {
		return next(srv, stream)
	}
	admit := func() error { return s.admit(stream.Context(), info.FullMethod, nil) }
	if err := admit(); err != nil {
		return err
	}
	if route.OfRPC(info.FullMethod, nil).Permission == route.Root { // the handlers of other streams check keys
		rechecked := &recheckedStream{stream, permission{server: s, may: (*kv.Auth).MayAdminister}}
		if err := rechecked.check(stream.Context()); err != nil { // now, because the login token may expire before the first message
			return err
		}
		stream = rechecked
	}
	if !info.IsClientStream {
		return next(srv, readmittedStream{stream, admit})
	}
	return next(srv, stream)
}

// readmittedStream checks the caller's permission again when the request of a server-streaming call arrives. A client
// could otherwise open the stream early, and send the request after losing the permission.
type readmittedStream struct {
	grpc.ServerStream
	admit func() error
}

// RecvMsg implements grpc.ServerStream.
func (s readmittedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	return s.admit()
}

// admit checks that the caller is authorized to call the method. It also fails if this member is too far behind to
// tell, or if a migration is still copying the data.
func (s *Server) admit(ctx context.Context, method string, req any) error {
	rule := route.OfRPC(method, req)
	if rule.State == route.Predicted {
		if err := s.awaitJump(ctx, rule.State); err != nil {
			return err
		}
		return s.admitAhead(ctx, rule)
	}
	if err := s.awaitAuth(ctx); err != nil {
		return err
	}
	if add, ok := req.(*pb.MemberAddRequest); ok {
		if _, err := parsePeerURLs(add.GetPeerURLs()); err != nil {
			return err // as in etcd, every caller gets this error
		}
	}
	if err := s.catchUp(ctx, rule.State); err != nil {
		return s.toGRPC(err)
	}
	if err := s.awaitJump(ctx, rule.State); err != nil {
		return err
	}
	if rule.State <= route.SinceJoin && s.cfg.Store.Migration().Incomplete() {
		return kv.ErrMigrationIncomplete
	}
	if rule.Permission != route.Root && rule.Permission != route.User {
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
	case rule.Permission == route.Root:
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
	if member {
		if err := s.awaitAuth(ctx); err != nil {
			return err
		}
	} else if required != route.LocalOrNoCluster {
		return s.NotMember() // even if the node joins at this moment, because awaitAuth was skipped
	}
	if err := s.catchUp(ctx, required); err != nil {
		return s.toGRPC(err)
	}
	if err := s.awaitJump(ctx, required); err != nil {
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
