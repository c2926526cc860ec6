package access

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// Pages refuses the requests that web pages of other sites send through a browser: cross-origin requests, even reads,
// and DNS rebinding. It does not check certificates, users or passwords.
type Pages struct {
	// Origins lists the web sites that may use the routes that allow other sites. "*" stands for all sites.
	Origins []string
	// AnyWithCertificate lets a site that matches only "*" use the browser's client certificate, as etcd does. That
	// doesn't apply to WebSockets.
	AnyWithCertificate bool
	// Hosts lists the host names to which any client may send a request without TLS. "*" stands for all names.
	Hosts []string
	// Names lists the member's own host names. If Hosts is empty, a browser without TLS must use one of them or an IP
	// address, and other clients may use any name.
	Names []string
}

// CheckOrigins returns an error if an entry for [Pages.Origins] is malformed.
func CheckOrigins(origins []string) error {
	for _, origin := range origins {
		if !slices.Contains(origins, "*") && new(http.CrossOriginProtection).AddTrustedOrigin(origin) != nil {
			return fmt.Errorf("%q: want the origin of a web site, such as https://example.org, or *", origin)
		}
	}
	return nil
}

// Guard wraps next with [Pages.Check]. It adds the CORS headers for allowed sites, and responds to their preflight
// requests.
func (p Pages) Guard(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !p.Check(w, r) {
			return
		}
		if route.RequestOf(r.Context()).OtherSites {
			if origin := r.Header.Get("Origin"); slices.Contains(p.Origins, "*") {
				allowOrigin(w, "*")
			} else if slices.Contains(p.Origins, origin) {
				allowOrigin(w, origin)
				w.Header().Set("Access-Control-Allow-Credentials", "true") // for the client certificate
			}
			if r.Method == http.MethodOptions {
				return
			}
		}
		next.ServeHTTP(w, r)
	}
}

func allowOrigin(w http.ResponseWriter, origin string) {
	h := w.Header()
	h.Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

// Check reports whether the Host and Origin headers of r are allowed. If not, it writes an error response.
func (p Pages) Check(w http.ResponseWriter, r *http.Request) bool {
	to := route.RequestOf(r.Context()).Route
	if refusal := p.hostRefusal(r, to); refusal != "" {
		http.Error(w, refusal, http.StatusMisdirectedRequest)
		return false
	}
	if refusal := p.originRefusal(r, to); refusal != "" {
		http.Error(w, refusal, http.StatusForbidden)
		return false
	}
	return true
}

// hostRefusal returns why the Host header of r is refused, or "". With TLS, the browser has verified the name.
func (p Pages) hostRefusal(r *http.Request, to route.Route) string {
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	own := x509.Certificate{DNSNames: p.Names} // so that names match as in the port's certificate
	switch {
	case r.TLS != nil, slices.Contains(p.Hosts, "*"), slices.Contains(p.Hosts, host):
		return ""
	case len(p.Hosts) > 0:
		return wording.Sprintf("The Host header names %q, which is not in {--host-whitelist}. The list protects against\n"+
			"DNS rebinding. Add the name to the list, or use TLS.", host)
	case to.Permission == route.Public, !mayBeBrowser(r, to), net.ParseIP(strings.Trim(host, "[]")) != nil, own.VerifyHostname(host) == nil:
		return ""
	}
	return wording.Sprintf("A browser may have sent this request to %q, which is not a name of this member. That is refused\n"+
		"to protect against DNS rebinding. Use an IP address or TLS, or list all names in {--host-whitelist}.\n"+
		"With a cluster token, it is enough to add the name to {--tls-names}.", host)
}

// originRefusal returns why r is refused as a cross-origin request, or "". CORS headers would not be enough, because a
// browser sends a text/plain POST and opens a WebSocket even if the page may not read the response.
func (p Pages) originRefusal(r *http.Request, to route.Route) string {
	asPost := *r // package http checks no other methods
	asPost.Method = http.MethodPost
	followsLink := r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Dest") == "document"
	if followsLink || new(http.CrossOriginProtection).Check(&asPost) == nil {
		return ""
	}
	origin, socket := r.Header.Get("Origin"), gateway.IsWebSocket(r)
	hasCertificate := r.TLS != nil && len(r.TLS.PeerCertificates) > 0
	advice := wording.Expand("To allow that, name the site in {--cors}.")
	switch {
	case !to.OtherSites:
		advice = "A proxy in front of this member must pass the Host header on unchanged."
	case origin != "" && slices.Contains(p.Origins, origin):
		return ""
	case slices.Contains(p.Origins, "*") && (!hasCertificate || p.AnyWithCertificate && !socket):
		if socket { // a browser keeps its cookies from other sites, except for WebSockets
			r.Header.Del("Cookie")
		}
		return ""
	}
	return fmt.Sprintf("This request comes from a page of another web site (%s). %s", origin, advice)
}

// mayBeBrowser reports whether r has a header that browsers add.
//
// Only a GET or HEAD of the page's own origin comes without an Origin header, and a page can replace User-Agent and
// Accept-Language. It can't change Accept-Encoding, in which a browser never asks for gzip alone, as Go does. Some
// programs send the same as a browser there, so that header counts only for routes that return data or secrets.
func mayBeBrowser(r *http.Request, to route.Route) bool {
	switch h := r.Header; {
	case h["Origin"] != nil || r.Method != http.MethodGet && r.Method != http.MethodHead:
		return h["Origin"] != nil
	case strings.HasPrefix(r.UserAgent(), "Mozilla/"):
		return true
	case h["Sec-Fetch-Mode"] != nil && h["Sec-Fetch-Site"] == nil: // Node.js; a browser sends both or neither
		return false
	default:
		restricted, encoding := to.Permission == route.Root || to.Permission == route.User, h.Get("Accept-Encoding")
		return h["Accept-Language"] != nil || restricted && encoding != "" && encoding != "gzip"
	}
}
