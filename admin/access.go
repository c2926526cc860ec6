package admin

import (
	"net"
	"net/http"
	"net/url"
	"slices"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/adminapi"
)

// proxyHeaders are the headers by which a reverse proxy says that it forwards another machine's request.
var proxyHeaders = []string{"Forwarded", "Via", "X-Forwarded-For", "X-Real-Ip"}

// authorized reports whether the caller of req may change the cluster and download its state. If not, it writes the
// error response. authorize is [Routes.Authorize] or Config.Authorize.
func authorized(w http.ResponseWriter, req *http.Request, authorize func(*http.Request) bool) bool {
	switch {
	case authorize == nil && !isLocal(req):
		deny(w, "this program accepts such a request only from its own machine, at a loopback address and without a proxy; "+
			"to admit other callers, it must set Authorize in its admin.Routes or admin.Config")
	case authorize != nil && !authorize(req):
		w.Header().Set("WWW-Authenticate", `Basic realm="muster"`)
		adminapi.WriteJSON(w, http.StatusUnauthorized,
			Error{Code: CodeUnauthenticated, Message: "the program has not accepted the caller's credentials", Outcome: DidNotHappen})
	default:
		return true
	}
	return false
}

// isLocal reports whether req comes from a process of this machine. The host name must be local too, because a web page
// can reach a loopback address under its own name (DNS rebinding).
func isLocal(req *http.Request) bool {
	at, ok := req.Context().Value(http.LocalAddrContextKey).(net.Addr)
	forwarded := slices.ContainsFunc(proxyHeaders, func(name string) bool { return req.Header.Get(name) != "" })
	if !ok || !address.IsLocal(at) || forwarded {
		return false
	}
	return at.Network() == "unix" || address.IsLoopback((&url.URL{Host: req.Host}).Hostname())
}

func deny(w http.ResponseWriter, message string) {
	adminapi.WriteJSON(w, http.StatusForbidden, Error{Code: CodePermissionDenied, Message: message, Outcome: DidNotHappen})
}
