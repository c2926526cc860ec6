package etcdapi

import (
	"context"
	"crypto/subtle"
	"net"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// Authentication configures how callers are identified.
type Authentication struct {
	Tokens *Tokens // simple tokens; nil if JWT is set
	JWT    *JWT    // signed tokens
	// BcryptCost is the bcrypt cost of new passwords, from 4 to 31. The default
	// is 10, as in etcd.
	BcryptCost int
	// ClientCertAuth accepts the common name of a verified client certificate as the user name, if the client sends no
	// login token.
	ClientCertAuth bool
	// RootPassword is the password that [Server.EnableAuth] gives the root user. If it is set, requests wait until
	// authentication is enabled. [New] doesn't call EnableAuth, so the caller must.
	RootPassword string
}

// caller returns the user who sent the request. It returns the zero Caller if the request is anonymous or
// authentication is disabled, and an error if the login token is invalid. It first waits for any committed changes to
// that user to be applied.
func (s *Server) caller(ctx context.Context) (kv.Caller, error) {
	o := s.usersAhead() // read first: otherwise a change that is applied between the two calls would be missed
	applied := s.cfg.Store.Auth()
	c, err := s.appliedCaller(ctx)
	if err != nil && s.jwtIsAhead(ctx, applied) {
		if err = s.readIndex(ctx); err == nil {
			c, err = s.appliedCaller(ctx)
		}
	}
	if c.Name != "" {
		if call := callOf(ctx); call != nil {
			call.user = c.Name
		}
	}
	if err != nil || !o.Affects(c.Name) {
		return c, err
	}
	if err := s.awaitChangesOf(ctx, c.Name); err != nil {
		return kv.Caller{}, err
	}
	return s.appliedCaller(ctx)
}

// confirmLogin makes a request with a login token wait until this member has applied all committed changes of users.
// Call it before proposing a command that needs the role root. The state machine doesn't check when root logged in, and
// must apply commands as release 0.6.0 does, so only the proposing member can refuse the token of an old password.
func (s *Server) confirmLogin(ctx context.Context) error {
	if !hasToken(ctx) {
		return nil
	}
	return s.toGRPC(s.readIndex(ctx))
}

// appliedCaller is like [Server.caller], but ignores changes of users that are committed and not yet applied.
func (s *Server) appliedCaller(ctx context.Context) (kv.Caller, error) {
	return s.identify(ctx, s.cfg.Store.Auth(), func(token string) (kv.Caller, error) { return s.callerByToken(ctx, token) })
}

// identify looks up the sender of a request in auth. It calls bySimpleToken if the request has a simple login token.
func (s *Server) identify(ctx context.Context, auth *kv.Auth, bySimpleToken func(string) (kv.Caller, error)) (kv.Caller, error) {
	if !auth.Enabled() {
		return kv.Caller{}, nil
	}
	md, _ := metadata.FromIncomingContext(ctx)
	if values := tokenOf(md); len(values) > 0 {
		switch token := strings.TrimPrefix(values[0], "Bearer "); {
		case s.cfg.Auth.JWT != nil:
			if c, err := s.cfg.Auth.JWT.claims(token); err == nil && !c.outdated(auth) {
				return c.Caller, nil
			}
		case s.cfg.Auth.Tokens != nil:
			return bySimpleToken(token)
		}
		return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	if name := s.certificateUser(ctx, md); name != "" {
		return kv.Caller{Name: name, Revision: auth.Revision()}, nil
	}
	return kv.Caller{}, nil
}

// certificateUser returns the user that the client's certificate names, or "". md is the metadata of the request.
func (s *Server) certificateUser(ctx context.Context, md metadata.MD) string {
	name, ok := s.delegatedUser(md)
	// Take the user name from the connection's client certificate, unless the JSON gateway has forwarded the request.
	// The gateway's connection doesn't carry the original client's certificate.
	if !ok && s.cfg.Auth.ClientCertAuth && len(md.Get("grpcgateway-accept")) == 0 {
		name = commonName(ctx)
	}
	if name == "" {
		if state := s.Gate.RelayedTLS(ctx); state != nil && len(state.VerifiedChains) > 0 {
			name = state.VerifiedChains[0][0].Subject.CommonName
		}
	}
	return name
}

// reidentify identifies the caller c again, after a change of users or roles has made its request fail with the error
// outdated. Enabling authentication is such a change.
//
// A client with a login token logs in again after that error. A client with a certificate can't, and needn't: the
// certificate names the same user as before. So reidentify returns the error outdated for all other callers.
func (s *Server) reidentify(ctx context.Context, c kv.Caller, outdated error) (*kv.Auth, kv.Caller, error) {
	if hasToken(ctx) {
		return nil, c, outdated
	}
	auth, now, err := s.access(ctx)
	if err != nil || now.Name == "" || now == c {
		return nil, c, outdated
	}
	return auth, now, s.Gate.Confirm(ctx, route.Rule{}) // the change may have revoked the certificate
}

// User returns the name of the user making the request in ctx, or "" if there is none. It doesn't wait for this member
// to catch up, so a very recent login token may also yield "".
func (s *Server) User(ctx context.Context) (name string) {
	if !s.cfg.Store.Auth().Enabled() {
		return ""
	}
	if token := loginToken(ctx); token != "" && s.cfg.Auth.JWT == nil && s.cfg.Auth.Tokens != nil {
		name, _ = s.simpleUser(token)
		return name
	}
	c, _ := s.appliedCaller(ctx)
	return c.Name
}

func tokenOf(md metadata.MD) []string {
	if token := md.Get(rpctypes.TokenFieldNameGRPC); len(token) > 0 {
		return token
	}
	return md.Get(rpctypes.TokenFieldNameSwagger)
}

// loginToken returns the login token of the request in ctx, or "".
func loginToken(ctx context.Context) string {
	md, _ := metadata.FromIncomingContext(ctx)
	if values := tokenOf(md); len(values) > 0 {
		return strings.TrimPrefix(values[0], "Bearer ")
	}
	return ""
}

// hasToken reports whether the request in ctx carries a login token or a password.
func hasToken(ctx context.Context) bool {
	md, _ := metadata.FromIncomingContext(ctx)
	return len(tokenOf(md)) > 0
}

// hasRootCertificate reports whether a client certificate identifies the caller as root. Such a caller can't lose its
// permissions, because root always exists while authentication is enabled.
func (s *Server) hasRootCertificate(ctx context.Context) bool {
	return s.cfg.Auth.ClientCertAuth && commonName(ctx) == rootName && !hasToken(ctx)
}

// callerByToken returns the user of a simple login token.
func (s *Server) callerByToken(ctx context.Context, token string) (kv.Caller, error) {
	var c kv.Caller
	lookUp := func() (ok bool) {
		// Read the auth revision before looking up the token. If the token is revoked in between, the revision is
		// outdated, and the request is refused.
		c.Revision = s.cfg.Store.Auth().Revision()
		c.Name, ok = s.simpleUser(token)
		return ok
	}
	applied := s.cfg.Node.Glance().Applied
	if lookUp() {
		return c, nil
	}
	if index, valid := indexOf(token); !valid || index <= applied {
		return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	// The login token is unknown, but this member may just lack the log entry that granted it. Catch up, and look the
	// token up again.
	if _, err := s.readUsers(ctx); err != nil {
		return kv.Caller{}, err
	}
	if lookUp() {
		return c, nil
	}
	if s.cfg.Store.AuthOutlook(wholeLog).Changes {
		if err := s.readIndex(ctx); err != nil {
			return kv.Caller{}, err
		}
	}
	if lookUp() {
		return c, nil
	}
	return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
}

// simpleUser returns the user that a simple (non-JWT) login token belongs to. It also accepts a login that is in the
// log but not yet applied, as long as no change to users or roles is pending. The applied state is then still valid for
// checking the user's permissions.
func (s *Server) simpleUser(token string) (user string, ok bool) {
	if user, ok = s.cfg.Auth.Tokens.user(token); ok {
		return user, true
	}
	if o := s.cfg.Store.AuthOutlook(wholeLog); !o.Changes {
		return s.simpleUserIn(o, token)
	}
	return "", false
}

// simpleUserIn returns the user that a simple login token identifies in the predicted auth state o.
func (s *Server) simpleUserIn(o kv.AuthOutlook, token string) (user string, ok bool) {
	if s.cfg.Auth.Tokens == nil {
		return "", false
	}
	secret, suffix, _ := strings.Cut(token, ".")
	if index, valid := indexOf(token); valid && index > o.Applied && !strings.HasPrefix(secret, hashPrefix) {
		if user, ok = o.Login(hashSecret(secret) + "." + suffix); ok {
			return user, true
		}
		return o.Login(token)
	}
	user, ok = s.cfg.Auth.Tokens.user(token)
	return user, ok && !o.LogsOut(user)
}

// commonName returns the common name of the verified client certificate, or "".
func commonName(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(info.State.VerifiedChains) > 0 {
			return info.State.VerifiedChains[0][0].Subject.CommonName
		}
	}
	return ""
}

// delegatedUserKey is the gRPC metadata key that this process sets when it calls itself on behalf of a user. It has two
// values: a per-process secret and the user name.
const delegatedUserKey = "muster-on-behalf-bin"

// OnBehalf returns a context for in-process requests to this server that act as the caller of the request in ctx.
func (s *Server) OnBehalf(ctx context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	out := metadata.MD{}
	for _, key := range []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger, rpctypes.MetadataRequireLeaderKey} {
		if v := md.Get(key); len(v) > 0 {
			out.Set(key, v...)
		}
	}
	// Pass the user on even while authentication is disabled, because it may be enabled while a lock is awaited.
	if name := s.certificateUser(ctx, md); name != "" && len(tokenOf(md)) == 0 {
		out.Set(delegatedUserKey, s.secret, name)
	}
	// Add the origin here, although the connection adds it too. The cleanup after a canceled Lock or Campaign has only
	// this metadata, and would otherwise get an audit record of its own. Also, etcd's client shares a watch stream among
	// calls with equal metadata.
	return gateway.Forward(metadata.NewOutgoingContext(ctx, out))
}

func (s *Server) delegatedUser(md metadata.MD) (name string, ok bool) {
	v := md.Get(delegatedUserKey)
	if len(v) != 2 || subtle.ConstantTimeCompare([]byte(v[0]), []byte(s.secret)) != 1 {
		return "", false
	}
	return v[1], true
}

// HTTPContext returns the context of an HTTP request, with the request's addresses, login token and client certificate
// attached as for a gRPC call. The caller must already have refused cross-origin requests.
func (*Server) HTTPContext(r *http.Request) context.Context {
	p := &peer.Peer{Addr: remoteAddr(r.RemoteAddr)}
	p.LocalAddr, _ = r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if r.TLS != nil {
		p.AuthInfo = credentials.TLSInfo{State: *r.TLS}
	}
	ctx := peer.NewContext(r.Context(), p)
	md := metadata.MD{}
	if token := r.Header.Get("Authorization"); token != "" {
		md.Set(rpctypes.TokenFieldNameSwagger, token)
	}
	return metadata.NewIncomingContext(ctx, md)
}

// remoteAddr is the address of an HTTP client.
type remoteAddr string

// Network implements net.Addr.
func (remoteAddr) Network() string { return "tcp" }

// String implements net.Addr.
func (a remoteAddr) String() string { return string(a) }
