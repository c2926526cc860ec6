package access

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// pageRules holds the host names that [HTTPGuard.RefuseOtherPages] allows.
type pageRules struct {
	names x509.Certificate // only DNSNames is set, so that names match as in the port's certificate
}

// RefuseOtherPages blocks all cross-origin requests, even reads, unless their origin is allowed. An origin that matches
// only "*" can't use the browser's client certificate.
//
// If no list of allowed hosts is set, it also guards non-public routes against DNS rebinding: in a plain HTTP request
// from a browser, the Host header must be an IP address or one of the given names. Other clients may use any name.
//
// It must be called before the first request.
func (a *HTTPGuard) RefuseOtherPages(names []string) {
	a.pages = &pageRules{x509.Certificate{DNSNames: names}}
}

// WithoutOtherPages wraps next with the browser checks of [HTTPGuard.RefuseOtherPages], and no other access checks.
func (a *HTTPGuard) WithoutOtherPages(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a.checkPage(w, r) {
			next.ServeHTTP(w, r)
		}
	})
}

// sameOrigin is a cross-origin check that trusts no other web site.
var sameOrigin = http.NewCrossOriginProtection()

// checkPage reports whether r passes the cross-origin rules of [HTTPGuard.RefuseOtherPages]. If not, it writes an error.
func (a *HTTPGuard) checkPage(w http.ResponseWriter, r *http.Request) bool {
	if a.pages == nil {
		return true
	}
	to := route.RequestOf(r.Context())
	if host := hostOf(r); r.TLS == nil && len(a.hosts) == 0 && fromBrowser(r) && to.Permission != route.Public && !a.pages.knows(host) {
		http.Error(w, wording.Sprintf("A browser has sent this request to %q, which is not a name of this member. That is refused\n"+
			"to protect against DNS rebinding. Add the name to {--tls-names}, or use TLS.", host), http.StatusMisdirectedRequest)
		return false
	}
	asPost := *r // package http checks no other methods
	asPost.Method = http.MethodPost
	followsLink := r.Method == http.MethodGet && r.Header.Get("Sec-Fetch-Dest") == "document"
	if followsLink || sameOrigin.Check(&asPost) == nil {
		return true
	}
	origin := r.Header.Get("Origin")
	hasCertificate := r.TLS != nil && len(r.TLS.PeerCertificates) > 0
	advice := wording.Expand("To allow that, name the site in {--cors}.")
	if !to.OtherSites {
		advice = "A proxy in front of this member must pass the Host header on unchanged."
	} else if origin != "" && slices.Contains(a.origins, origin) || slices.Contains(a.origins, "*") && !hasCertificate {
		return true
	}
	http.Error(w, fmt.Sprintf("This request comes from a page of another web site (%s). %s", origin, advice), http.StatusForbidden)
	return false
}

// knows reports whether host is an IP address or one of this member's names, which rules out DNS rebinding.
func (p *pageRules) knows(host string) bool {
	return net.ParseIP(strings.Trim(host, "[]")) != nil || p.names.VerifyHostname(host) == nil
}

// fromBrowser reports whether a request has a header that browsers add, and that a page can't remove.
func fromBrowser(r *http.Request) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return r.Header["Origin"] != nil
	}
	return r.Header["Origin"] != nil || r.Header["Accept-Language"] != nil || strings.HasPrefix(r.UserAgent(), "Mozilla/")
}
