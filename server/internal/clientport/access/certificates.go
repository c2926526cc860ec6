package access

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/clock"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// This file controls access to the client addresses that use a certificate from the cluster's built-in CA. A caller
// needs a client certificate from that CA. If authentication is enabled, the certificate's user must exist, and a
// password is accepted instead of a certificate. The gate decides only whether a request is handled at all; package
// etcdapi checks permissions.
//
// An application's certificate is one whose user is not root and lacks the role root. It never administers the cluster,
// even while authentication is disabled. Otherwise its holder could outlast a revocation, for example by setting root's
// password, by redirecting the backups, or by recovering the cluster from a member that has missed the revocation.
//
// A proxy's certificate names no user. If authentication is disabled, it is accepted for requests that don't need root.
// If authentication is enabled, it is sufficient only for its own renewal.
//
// Connections without TLS are not checked. They arrive at an address that is configured as plain text, or come from
// within the process.

// NeedsCertificate is the start of the error text for a caller without a certificate or a password.
const NeedsCertificate = "this address needs a client certificate of the cluster"

const getCertificate = "`muster cert client NAME --token-file FILE` issues one"

var (
	errNoCertificate = status.Error(codes.Unauthenticated,
		"muster: "+NeedsCertificate+"; passwords are accepted only while authentication is enabled. "+getCertificate)
	errNoCredentials = status.Error(codes.Unauthenticated,
		"muster: "+NeedsCertificate+", or a user and a password. "+getCertificate)
	errExpired = status.Error(codes.Unauthenticated,
		"muster: the client certificate of this connection has expired. "+getCertificate)
	errRevoked = status.Error(codes.Unauthenticated,
		"muster: the client certificate was revoked. "+getCertificate)
	errProxy = status.Error(codes.PermissionDenied,
		"etcdserver: permission denied: the certificate of a proxy gives access only to keys, leases, locks and the status")
	errApplication = status.Error(codes.PermissionDenied,
		"etcdserver: permission denied: an application's certificate can't change the cluster, its users or its credentials; "+
			"use a cluster token, or the certificate of root or of a user with the role root")
	errDistrusted = status.Error(codes.Unauthenticated,
		"muster: the authority of this connection's client certificate was retired, or its token was revoked or has expired")
)

// Users describes the users of the etcd API. Package etcdapi documents its methods.
type Users interface {
	KnowsUsers() bool
	AuthEnabled() bool
	HasUser(name string) bool
	AwaitUsers(ctx context.Context) error
	SyncUsers(ctx context.Context) error
	LoggedIn(ctx context.Context) (bool, error)
}

// HTTPUsers extends [Users] to requests over HTTP.
type HTTPUsers interface {
	Users
	LoggedInHTTP(r *http.Request) (bool, error)
}

// Revocations has the methods of *muster.Authority that know which client certificates are revoked.
type Revocations interface {
	Revoked(cert *x509.Certificate) bool
	CheckRevoked(ctx context.Context, cert *x509.Certificate) (bool, error)
}

// Gate checks client credentials on listeners that use a cluster-issued server certificate. It is safe for concurrent
// use. A nil *Gate admits all requests.
type Gate struct {
	// Trusts reports whether the last certificate of a verified chain is still trusted.
	Trusts      func(root *x509.Certificate) bool
	Revocations Revocations
	Users       HTTPUsers
	// UsersAhead is like Users, but includes changes that are committed and not yet applied. It is used for lease
	// renewals and other gRPC methods that require [route.Predicted].
	UsersAhead Users
	// HasRootRole reports whether a user has the role root, whether or not authentication is enabled.
	HasRootRole func(user string) bool
	// Issued reports whether an authority of the cluster has issued a verified certificate, rather than a cluster
	// token, and whether the certificate has been renewed.
	Issued  func(cert *x509.Certificate) (issued, renewed bool)
	Gateway *gateway.Gateway
	Clock   clock.Clock // decides when certificates expire
	// BeforeClosing, if set, is called when [Gate.Closing] has become true for some connections.
	BeforeClosing func()

	conns  sync.Map                  // from budget.Conn to *admitted
	synced atomic.Pointer[time.Time] // when syncIfStale has begun its last successful wait

	mu     sync.Mutex     // held while a connection moves from conns to closed
	closed map[useKey]Use // of closed connections
}

// admitted is a connection that must be closed when its credentials are no longer valid.
type admitted struct {
	chains [][]*x509.Certificate // none: the client has logged in with a password
	asUser atomic.Bool           // a request was admitted with the certificate and no password
	held   atomic.Int32          // the number of requests in flight for which [Gate.holdOpen] was called
	failed atomic.Bool           // the last check has failed

	use    *Use                      // as it was at the handshake; nil unless the certificate is from an authority
	asked  atomic.Pointer[time.Time] // when [Gate.Reconnect] asked the client to reconnect
	renews atomic.Bool               // the client has asked for a renewal
}

// userOf returns the user for whom a verified certificate was issued.
func userOf(chains [][]*x509.Certificate) string { return chains[0][0].Subject.CommonName }

// isProxy reports whether a client has a verified certificate without a user.
func isProxy(chains [][]*x509.Certificate) bool { return len(chains) > 0 && userOf(chains) == "" }

// suffices reports whether a verified client certificate is enough to admit a request without a password.
func suffices(users Users, chains [][]*x509.Certificate) bool {
	if len(chains) == 0 {
		return false
	}
	// Root exists whenever authentication is enabled, so accept its certificate even before this node knows the users.
	return userOf(chains) == "root" || users.KnowsUsers() && (!users.AuthEnabled() || users.HasUser(userOf(chains)))
}

// stillValid reports whether a connection may stay open. It takes into account changes to users that this member has
// received but not yet applied.
func (g *Gate) stillValid(a *admitted) bool {
	if len(a.chains) == 0 {
		return g.UsersAhead.AuthEnabled()
	}
	return g.checkChains(a.chains) == nil && !g.Revocations.Revoked(a.chains[0][0]) &&
		(!a.asUser.Load() || suffices(g.UsersAhead, a.chains))
}

// checkChains returns an error if a client certificate that was verified in the handshake is no longer valid.
func (g *Gate) checkChains(chains [][]*x509.Certificate) error {
	if !slices.ContainsFunc(chains, func(chain []*x509.Certificate) bool { return g.Trusts(chain[len(chain)-1]) }) {
		return errDistrusted
	}
	if g.Clock.Now().After(chains[0][0].NotAfter) {
		return errExpired
	}
	return nil
}

// checkCertificate returns an error if a verified client certificate is revoked or otherwise no longer valid, or
// if this member can't tell.
func (g *Gate) checkCertificate(ctx context.Context, chains [][]*x509.Certificate) error {
	revoked, err := g.Revocations.CheckRevoked(ctx, chains[0][0]) // first, because it brings Trusts up to date
	switch invalid := g.checkChains(chains); {
	case invalid != nil:
		return invalid
	case err != nil:
		return status.Errorf(codes.Unavailable, "muster: the client certificate may be revoked: %v", err)
	case revoked:
		return errRevoked
	}
	return nil
}

// admit accepts a request that needs the permission p if the client's certificate is valid and sufficient, or if
// loggedIn returns true. Otherwise it returns an error. If administers is set, only an administrator's certificate is
// sufficient.
func (g *Gate) admit(
	ctx context.Context, users Users, conn budget.Conn, state *tls.ConnectionState, p route.Permission, administers bool,
	loggedIn func() (bool, error),
) error {
	if state == nil {
		return nil
	}
	chains := state.VerifiedChains
	if len(chains) > 0 {
		if err := g.checkCertificate(ctx, chains); err != nil {
			g.track(conn, chains, false)
			if errors.Is(err, errRevoked) && users.KnowsUsers() && !isProxy(chains) && !suffices(users, chains) {
				return status.Errorf(codes.Unauthenticated,
					"muster: the client certificate was revoked, and its user %q does not exist", userOf(chains))
			}
			return err
		}
	}
	if len(chains) > 0 && !suffices(users, chains) {
		if err := users.AwaitUsers(ctx); err != nil {
			return err
		}
	}
	proxy := isProxy(chains)
	if proxy && p == route.Certificate { // it renews itself
		g.track(conn, chains, false)
		return nil
	}
	// Check the role even while authentication is enabled, because it may be disabled before the request is applied.
	mayAsk := func() bool { return !administers || userOf(chains) == "root" || g.HasRootRole(userOf(chains)) }
	if suffices(users, chains) && (!proxy || p != route.Root) && mayAsk() {
		g.track(conn, chains, true)
		return nil
	}
	ok, err := loggedIn()
	switch {
	case err != nil:
		return err
	case ok:
		g.track(conn, chains, false)
		return nil
	case proxy && users.AuthEnabled():
		return rpctypes.ErrGRPCPermissionDenied // as in etcd; the proxy's health check takes only this error for success
	case proxy:
		return errProxy
	case len(chains) == 0 && users.AuthEnabled():
		return errNoCredentials
	case len(chains) == 0:
		return errNoCertificate
	}
	// The certificate's user, or its role, may have just been added through another member. Catch up and check again
	// before refusing the request.
	if err := users.SyncUsers(ctx); err != nil {
		return err
	}
	if !suffices(users, chains) {
		return status.Errorf(codes.Unauthenticated,
			"muster: the client certificate is for the user %q, who does not exist; root adds users with `muster user add`", userOf(chains))
	}
	switch {
	case mayAsk():
		g.track(conn, chains, true)
		return nil
	case users.AuthEnabled():
		return rpctypes.ErrGRPCPermissionDenied
	}
	return errApplication
}

// mayLogIn reports whether a client without a certificate may send a password.
func mayLogIn(ctx context.Context, users Users) (bool, error) {
	err := users.AwaitUsers(ctx)
	return err == nil && users.AuthEnabled(), err
}

// track registers a connection so that Run closes it when its credentials become invalid. See [admitted] for the
// arguments.
func (g *Gate) track(conn budget.Conn, chains [][]*x509.Certificate, asUser bool) {
	if conn == nil {
		return
	}
	value, known := g.conns.Load(conn)
	if !known {
		if value, known = g.conns.LoadOrStore(conn, g.newAdmitted(conn, chains)); !known {
			a := value.(*admitted)
			conn.AfterClose(func() { g.untrack(conn, a) })
		}
	}
	if a := value.(*admitted); asUser && !a.asUser.Load() {
		a.asUser.Store(true)
	}
}

// checkInterval is the time between two checks of all open connections.
const checkInterval = 400 * time.Millisecond

// Run closes connections whose credentials have become invalid, until ctx ends. Closing ends their streams and forces
// clients to reconnect with their current certificate.
func (g *Gate) Run(ctx context.Context) {
	for g != nil && wait.Sleep(ctx, checkInterval) == nil {
		g.forgetClosed()
		closing := false
		for conn, value := range g.conns.Range {
			a := value.(*admitted)
			valid := g.stillValid(a) && !g.isReplaced(conn, a) || a.held.Load() > 0
			// A connection is closed only at its second failed check, so that a client that has revoked
			// its own credentials still gets the response, and watches learn where to resume.
			if failedBefore := a.failed.Swap(!valid); !valid && failedBefore {
				conn.(budget.Conn).Abort()
			} else if !valid {
				closing = true
			}
		}
		if closing && g.BeforeClosing != nil {
			g.BeforeClosing()
		}
	}
}

// Closing reports whether [Gate.Run] is about to close the connection of a gRPC call.
func (g *Gate) Closing(ctx context.Context) bool {
	if g == nil {
		return false
	}
	conn, _, _ := g.connectionOf(ctx) // after an error, conn is nil
	a, ok := g.conns.Load(conn)
	return ok && a.(*admitted).failed.Load()
}

// RelayedTLS returns the TLS state of the HTTP request behind a call from the JSON gateway, so that its certificate can
// identify the user. It returns nil for other calls, and without a gate: the gateway identifies users only by the
// cluster's certificates.
func (g *Gate) RelayedTLS(ctx context.Context) *tls.ConnectionState {
	if g == nil {
		return nil
	}
	if call := g.Gateway.Call(ctx); call != nil {
		return call.TLS()
	}
	return nil
}

// AdmitCall returns a gRPC error unless the caller has the credentials that the method needs.
func (g *Gate) AdmitCall(ctx context.Context, method string) error {
	rule := route.OfRPC(method, nil)
	if g == nil || rule.Permission == route.Public {
		return nil
	}
	var users Users = g.Users
	if rule.State == route.Predicted {
		users = g.UsersAhead
	}
	loggedIn := func() (bool, error) {
		if rule.Permission == route.Login {
			return mayLogIn(ctx, users)
		}
		return users.LoggedIn(ctx)
	}
	conn, state, err := g.connectionOf(ctx)
	if err != nil {
		return err
	}
	// Adjust the required permission for proxy certificates, which never grant root. Changes to users must require
	// root, because a caller could use them to become root. Compaction must not, so that a proxy can request it.
	p := rule.Permission
	if strings.HasPrefix(method, "/"+pb.Auth_ServiceDesc.ServiceName+"/") && p == route.ByRequest {
		p = route.Root
	} else if method == pb.KV_Compact_FullMethodName {
		p = route.User
	}
	return g.admit(ctx, users, conn, state, p, route.Administers(method), loggedIn)
}

// connectionOf returns the client's connection for a gRPC call. The state is nil if the connection has no TLS.
func (g *Gate) connectionOf(ctx context.Context) (budget.Conn, *tls.ConnectionState, error) {
	p, _ := peer.FromContext(ctx)
	if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
		return budget.NewClient(p.LocalAddr, "").Conn, &info.State, nil
	}
	if !gateway.IsRelayed(ctx) {
		return nil, nil, nil
	}
	call := g.Gateway.Call(ctx)
	if call == nil { // the HTTP request has ended, so its credentials are unknown
		return nil, nil, status.Error(codes.Canceled, "the client has disconnected")
	}
	return call.Client().Conn, call.TLS(), nil
}

// AdmitHTTP returns a gRPC error unless the sender of an HTTP request has the credentials that its route needs.
// Otherwise the caller must call done when it has handled the request.
func (g *Gate) AdmitHTTP(r *http.Request, to route.Route) (done func(), err error) {
	if g == nil || to.Permission == route.Public || to.Permission == route.AsRPC {
		return func() {}, nil
	}
	conn := budget.HTTPClient(r).Conn
	err = g.admit(r.Context(), g.Users, conn, r.TLS, to.Permission, to.Administers(), func() (bool, error) {
		switch to.Permission {
		case route.Login:
			return mayLogIn(r.Context(), g.Users)
		case route.Certificate:
			return false, nil // a password can't replace the certificate, or its user
		}
		return g.Users.LoggedInHTTP(r)
	})
	if a, ok := g.conns.Load(conn); ok && err == nil && to.Permission == route.Certificate {
		a.(*admitted).renews.Store(true)
	}
	if err != nil || !to.EndsCredentials {
		return func() {}, err
	}
	return g.holdOpen(conn), nil
}

// holdOpen keeps Run from closing conn until release is called. It is for a request that may revoke the credentials
// of its own connection. The response waits for the disk and for a quorum, and Run's periodic check could close the
// connection in the meantime. Further requests on the connection are still refused.
func (g *Gate) holdOpen(conn budget.Conn) (release func()) {
	value, ok := g.conns.Load(conn)
	if !ok {
		return func() {}
	}
	held := &value.(*admitted).held
	held.Add(1)
	return func() { held.Add(-1) }
}
