package access

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// This file records which client certificates are in use. A connection keeps the certificate of its handshake, so
// only a new connection shows whether a client has loaded a renewal. [Gate.Reconnect] asks for one.

// Use describes the connections from one host with one client certificate. Its times are those of [Gate.Clock].
type Use struct {
	Certificate *x509.Certificate
	Host        string
	Open        bool      // a connection is open
	Opened      time.Time // when the newest connection was opened
	Closed      time.Time // when the last connection was closed; zero if none was
	Asked       time.Time // when Reconnect last asked one of the connections to reconnect; zero if it never has
	Stale       bool      // a connection was opened although the certificate had been renewed
}

// UseMemory is how long the gate remembers a closed connection.
const UseMemory = time.Hour

// maxClosed is the number of uses without an open connection above which the gate no longer tells their hosts apart.
const maxClosed = 10_000

// reconnectGrace is how long a connection stays valid after it was asked to reconnect. Its calls in flight have at least
// one checkInterval more.
const reconnectGrace = checkInterval

// client is implemented by the connections of package listener.
type client interface {
	RemoteHost() string
	GoAway()
}

// Connected registers the connection with the given local address after its TLS handshake.
func (g *Gate) Connected(local net.Addr, state *tls.ConnectionState) {
	if conn, ok := local.(budget.Conn); ok && g != nil && state != nil && len(state.VerifiedChains) > 0 {
		g.track(conn, state.VerifiedChains, false)
	}
}

// newAdmitted returns the state of a new connection.
func (g *Gate) newAdmitted(conn budget.Conn, chains [][]*x509.Certificate) *admitted {
	a := &admitted{chains: chains}
	if c, ok := conn.(client); ok && len(chains) > 0 {
		if issued, renewed := g.Issued(chains[0][0]); issued {
			a.use = &Use{Certificate: chains[0][0], Host: c.RemoteHost(), Opened: g.Clock.Now(), Stale: renewed}
		}
	}
	return a
}

// useKey identifies a [Use].
type useKey struct{ serial, host string }

// addUse merges u into uses.
func addUse(uses map[useKey]Use, u Use) {
	later := func(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }
	key := useKey{string(u.Certificate.SerialNumber.Bytes()), u.Host}
	old := uses[key]
	u.Open, u.Stale = u.Open || old.Open, u.Stale || old.Stale
	u.Opened, u.Closed, u.Asked = later(u.Opened, old.Opened), later(u.Closed, old.Closed), later(u.Asked, old.Asked)
	uses[key] = u
}

// currentUse returns the use of a's certificate. It returns false for a connection that has asked for a renewal, since
// that says nothing about the application.
func (a *admitted) currentUse() (Use, bool) {
	if a.use == nil || a.renews.Load() {
		return Use{}, false
	}
	u := *a.use
	if asked := a.asked.Load(); asked != nil {
		u.Asked = *asked
	}
	return u, true
}

// untrack moves a closed connection from g.conns to g.closed.
func (g *Gate) untrack(conn budget.Conn, a *admitted) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.conns.Delete(conn)
	u, ok := a.currentUse()
	if !ok {
		return
	}
	if g.closed == nil {
		g.closed = map[useKey]Use{}
	}
	if u.Closed = g.Clock.Now(); len(g.closed) >= maxClosed {
		u.Host = "several hosts"
	}
	addUse(g.closed, u)
}

// forgetClosed drops the uses whose last connection was closed more than UseMemory ago.
func (g *Gate) forgetClosed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := g.Clock.Now()
	maps.DeleteFunc(g.closed, func(_ useKey, u Use) bool { return now.Sub(u.Closed) > UseMemory })
}

// Uses returns the certificates of the cluster's authorities with which clients are connected, or were within
// [UseMemory].
func (g *Gate) Uses() []Use {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	uses := map[useKey]Use{}
	maps.Copy(uses, g.closed)
	for _, value := range g.conns.Range {
		if u, ok := value.(*admitted).currentUse(); ok {
			u.Open = true
			addUse(uses, u)
		}
	}
	return slices.Collect(maps.Values(uses))
}

// Reconnect asks the clients of the connections for which match returns true to open new ones. A gRPC client sends its
// further calls there, so none of them fails. [Gate.Run] then closes the old connection, and watches resume.
func (g *Gate) Reconnect(match func(Use) bool) {
	if g == nil {
		return
	}
	for conn, value := range g.conns.Range {
		a := value.(*admitted)
		if u, ok := a.currentUse(); ok && u.Asked.IsZero() && match(u) {
			a.asked.Store(new(g.Clock.Now()))
			conn.(client).GoAway()
		}
	}
}

// AskedToReconnect reports whether [Gate.Reconnect] has chosen the connection of r, so that the response should end it.
func (g *Gate) AskedToReconnect(r *http.Request) bool {
	if g == nil {
		return false
	}
	a, ok := g.conns.Load(budget.HTTPClient(r).Conn)
	return ok && a.(*admitted).asked.Load() != nil
}

// isReplaced reports whether a connection was asked to reconnect, and has had time to finish its calls.
func (g *Gate) isReplaced(conn any, a *admitted) bool {
	asked := a.asked.Load()
	if asked == nil {
		return false
	}
	conn.(client).GoAway() // again, in case the client has made its first call since
	return g.Clock.Now().Sub(*asked).Abs() >= reconnectGrace
}
