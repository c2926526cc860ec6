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

	"github.com/musterhq/muster/kv"
)

// Authentication configures how callers are identified.
type Authentication struct {
	Tokens *Tokens // simple tokens; nil if JWT is set
	JWT    *JWT    // signed tokens
	// MayHashTokens reports whether all members accept a simple token of which the log has
	// only a hash. If it is nil, they do.
	MayHashTokens func() bool
	// BcryptCost is the bcrypt cost of new passwords, from 4 to 31. The default
	// is 10, as in etcd.
	BcryptCost int
	// ClientCertAuth accepts the common name of a verified client certificate as
	// the user name, if the client sends no token.
	ClientCertAuth bool
	// RootPassword, if not empty, makes requests wait until authentication is enabled.
	// [New] does not enable authentication; call [Server.EnableAuth] for that.
	RootPassword string
}

// caller returns the user who sent the request of ctx. It returns the zero Caller
// if the request names no user or if authentication is disabled, and an error for
// an invalid token.
func (s *Server) caller(ctx context.Context) (kv.Caller, error) {
	auth := s.cfg.Store.Auth()
	if !auth.Enabled() {
		return kv.Caller{}, nil
	}
	md, _ := metadata.FromIncomingContext(ctx)
	if token := tokenOf(md); len(token) > 0 {
		return s.callerByToken(ctx, strings.TrimPrefix(token[0], "Bearer "))
	}
	name, ok := s.delegatedUser(md)
	// A request from the JSON gateway arrives with the certificate of this server,
	// not with that of the client.
	if !ok && s.cfg.Auth.ClientCertAuth && len(md.Get("grpcgateway-accept")) == 0 {
		name = commonName(ctx)
	}
	if name == "" && s.cfg.RelayedTLS != nil {
		if state := s.cfg.RelayedTLS(ctx); state != nil && len(state.VerifiedChains) > 0 {
			name = state.VerifiedChains[0][0].Subject.CommonName
		}
	}
	if name == "" {
		return kv.Caller{}, nil
	}
	return kv.Caller{Name: name, Revision: auth.Revision()}, nil
}

// User returns the name of the user who sent the request of ctx, or "" if there is none. It does not
// wait, so it returns "" for a token that this member does not know yet.
func (s *Server) User(ctx context.Context) (name string) {
	if !s.cfg.Store.Auth().Enabled() {
		return ""
	}
	md, _ := metadata.FromIncomingContext(ctx)
	if token := tokenOf(md); len(token) > 0 && s.cfg.Auth.JWT == nil && s.cfg.Auth.Tokens != nil {
		name, _ = s.simpleUser(strings.TrimPrefix(token[0], "Bearer "))
		return name
	}
	c, _ := s.caller(ctx)
	return c.Name
}

func tokenOf(md metadata.MD) []string {
	if token := md.Get(rpctypes.TokenFieldNameGRPC); len(token) > 0 {
		return token
	}
	return md.Get(rpctypes.TokenFieldNameSwagger)
}

func (s *Server) callerByToken(ctx context.Context, token string) (kv.Caller, error) {
	if s.cfg.Auth.JWT != nil {
		return s.cfg.Auth.JWT.caller(token)
	}
	if s.cfg.Auth.Tokens == nil {
		return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	// Read the revision first. If the token is revoked in between, the revision is
	// then too old, and the request is refused.
	revision := s.cfg.Store.Auth().Revision()
	applied := s.cfg.Node.Glance().Applied
	user, ok := s.simpleUser(token)
	if index, valid := indexOf(token); !ok && valid && index > applied {
		// This member may not have the entry that granted the token yet.
		if err := s.readUsers(ctx); err != nil {
			return kv.Caller{}, err
		}
		revision = s.cfg.Store.Auth().Revision()
		user, ok = s.simpleUser(token)
	}
	if !ok {
		return kv.Caller{}, rpctypes.ErrGRPCInvalidAuthToken
	}
	return kv.Caller{Name: user, Revision: revision}, nil
}

// simpleUser returns the user of a simple token. The command that grants the token need not be applied yet. A
// client gets the token only when that command is committed.
func (s *Server) simpleUser(token string) (user string, ok bool) {
	tokens := s.cfg.Auth.Tokens
	if tokens == nil {
		return "", false
	}
	if user, ok = tokens.user(token); ok {
		return user, true
	}
	secret, _, _ := strings.Cut(token, ".")
	if index, valid := indexOf(token); valid && !strings.HasPrefix(secret, hashPrefix) {
		for _, logged := range []string{hashSecret(secret), secret} {
			if user, ok = s.cfg.Store.PendingLogin(logged, index); ok {
				return user, true
			}
		}
	}
	return tokens.user(token) // the command may have been applied meanwhile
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

// delegatedUserKey is the metadata key for the user of a request that this process
// sends to itself. The values are a secret of the process and the user name.
const delegatedUserKey = "muster-on-behalf-bin"

// OnBehalf returns a context for requests that this process sends to its own server
// on behalf of the caller of an incoming request.
func (s *Server) OnBehalf(ctx context.Context) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	out := metadata.MD{}
	for _, key := range []string{rpctypes.TokenFieldNameGRPC, rpctypes.TokenFieldNameSwagger, rpctypes.MetadataRequireLeaderKey} {
		if v := md.Get(key); len(v) > 0 {
			out.Set(key, v...)
		}
	}
	if len(tokenOf(md)) == 0 {
		if c, err := s.caller(ctx); err == nil && c.Name != "" {
			out.Set(delegatedUserKey, s.secret, c.Name)
		}
	}
	return metadata.NewOutgoingContext(ctx, out)
}

func (s *Server) delegatedUser(md metadata.MD) (name string, ok bool) {
	v := md.Get(delegatedUserKey)
	if len(v) != 2 || subtle.ConstantTimeCompare([]byte(v[0]), []byte(s.secret)) != 1 {
		return "", false
	}
	return v[1], true
}

// HTTPContext returns the context of an HTTP request, with the request's addresses, token
// and client certificate attached as for a gRPC call. The caller must already have refused
// cross-origin requests.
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
