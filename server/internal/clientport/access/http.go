package access

import (
	"fmt"
	"net"
	"net/http"
	"slices"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// HTTPGuard is a handler that refuses requests whose Host or Origin header is not allowed.
// It does not check certificates, users or passwords.
type HTTPGuard struct {
	origins   []string                    // of web sites; "*" stands for all
	hosts     []string                    // that plain-text requests may be sent to; "*" or none: all
	protected *http.CrossOriginProtection // nil: pages of all web sites may send requests
	pages     *pageRules                  // nil unless RefuseOtherPages was called
	next      http.Handler
}

// NewHTTPGuard wraps next with checks of the Origin and Host headers. A cross-origin request must come from one of the
// given origins, and its route must allow other sites. A request without TLS must name one of the given hosts.
// NewHTTPGuard returns an error if an origin is malformed.
func NewHTTPGuard(origins, hosts []string, next http.Handler) (*HTTPGuard, error) {
	a := &HTTPGuard{origins: origins, hosts: hosts, next: next}
	if slices.Contains(origins, "*") {
		return a, nil
	}
	// Reject cross-origin requests on the server. CORS headers are not enough, because a browser sends a text/plain
	// POST even if the page may not read the response.
	a.protected = http.NewCrossOriginProtection()
	for _, origin := range origins {
		if err := a.protected.AddTrustedOrigin(origin); err != nil {
			return nil, fmt.Errorf("%q: want the origin of a web site, such as https://example.org, or *", origin)
		}
	}
	return a, nil
}

// ServeHTTP implements http.Handler.
func (a *HTTPGuard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !a.Check(w, r) {
		return
	}
	origin := r.Header.Get("Origin")
	admin := !route.RequestOf(r.Context()).OtherSites
	protected, advice := a.protected, wording.Expand("see {--cors}")
	if admin {
		protected = http.NewCrossOriginProtection() // trusts no web site
		advice = "a proxy in front of this member must pass the Host header on unchanged"
	}
	if protected != nil && fromOtherSite(protected, r) {
		http.Error(w, fmt.Sprintf("This request comes from a page of another web site (%s), "+
			"which is not allowed to make changes; %s.", origin, advice), http.StatusForbidden)
		return
	}
	if protected == nil && gateway.IsWebSocket(r) && fromOtherSite(http.NewCrossOriginProtection(), r) {
		// If the origin is allowed only by the "*" wildcard, it must not use the browser's cookies or client
		// certificate. Browsers enforce this for ordinary requests, but not for WebSockets.
		r.Header.Del("Cookie")
		if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			http.Error(w, wording.Sprintf("This WebSocket is opened by a page of another web site (%s), "+
				"with the browser's client certificate. To allow that, add the site to {--cors}.", origin), http.StatusForbidden)
			return
		}
	}
	if !admin {
		if slices.Contains(a.origins, "*") {
			allowOrigin(w, "*")
		} else if slices.Contains(a.origins, origin) {
			allowOrigin(w, origin)
			if a.pages != nil {
				w.Header().Set("Access-Control-Allow-Credentials", "true") // for the client certificate
			}
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusOK)
			return
		}
	}
	a.next.ServeHTTP(w, r)
}

// Check reports whether the Host header of a request is allowed, and whether the request passes the rules of
// [HTTPGuard.RefuseOtherPages]. If not, Check writes an error response.
func (a *HTTPGuard) Check(w http.ResponseWriter, r *http.Request) bool {
	if host := hostOf(r); r.TLS == nil && len(a.hosts) > 0 && !slices.Contains(a.hosts, "*") && !slices.Contains(a.hosts, host) {
		http.Error(w, wording.Sprintf("The Host header names %q, which is not in {--host-whitelist}. The list protects against\n"+
			"DNS rebinding. Add the name to the list, or use TLS.", host), http.StatusMisdirectedRequest)
		return false
	}
	return a.checkPage(w, r)
}

// fromOtherSite reports whether r is a state-changing request from an origin that p
// doesn't trust. Opening a WebSocket counts as state-changing, although it uses GET.
func fromOtherSite(p *http.CrossOriginProtection, r *http.Request) bool {
	if gateway.IsWebSocket(r) {
		post := *r
		post.Method = http.MethodPost
		r = &post
	}
	return p.Check(r) != nil
}

func allowOrigin(w http.ResponseWriter, origin string) {
	h := w.Header()
	h.Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

// hostOf returns the host that a request is sent to, without the port.
func hostOf(r *http.Request) string {
	if h, _, err := net.SplitHostPort(r.Host); err == nil {
		return h
	}
	return r.Host
}
