package route

import (
	"context"
	"net/http"
)

// Request is an HTTP request in flight: its route, and the results of its access checks. Only the goroutine that serves
// the request may change it.
type Request struct {
	Route
	// Body holds the start of the request's body, if the body was read before the checks.
	Body []byte
	// PasswordChecked is set when a password in the request's header was checked.
	PasswordChecked bool
	// User is the user whose password was accepted.
	User string
	// ProofChecked is set once the request header that proves knowledge of a cluster token has been checked.
	ProofChecked bool
	// TokenID is the ID of the cluster token that the client authenticated with.
	TokenID string
}

// NotePassword records that the password of a user was checked.
func (r *Request) NotePassword(user string, accepted bool) {
	r.PasswordChecked, r.User = true, ""
	if accepted {
		r.User = user
	}
}

type requestKey struct{}

// RequestOf returns the request to which ctx belongs. For a context that doesn't come from [With], it returns a
// new request with the zero Route, which is the strictest.
func RequestOf(ctx context.Context) *Request {
	if r, ok := ctx.Value(requestKey{}).(*Request); ok {
		return r
	}
	return new(Request)
}

// With returns a copy of r whose context has a [Request] for the route.
func With(r *http.Request, route Route) *http.Request {
	return r.WithContext(context.WithValue(r.Context(), requestKey{}, &Request{Route: route}))
}

// Find returns the route of the handler that mux has for r. The mux itself does the matching, so no spelling of a
// path can get the rule of one route and the handler of another.
//
// If mux serves the path only with another method, Find returns the route of that method.
func Find(mux *http.ServeMux, r *http.Request) Route {
	other := *r
	for _, other.Method = range [...]string{r.Method, http.MethodGet, http.MethodPost} {
		if _, pattern := mux.Handler(&other); pattern != "" {
			return Of(pattern)
		}
	}
	return notFound
}

// Of looks up a route by its [http.ServeMux] pattern. For an unknown pattern, it returns a route with the zero Rule.
func Of(pattern string) Route {
	r := byPattern[pattern]
	r.Pattern = pattern
	return r
}

var byPattern = func() map[string]Route {
	routes := map[string]Route{}
	for _, section := range Sections {
		for _, r := range section.Routes {
			routes[r.Pattern] = r
		}
	}
	return routes
}()

// StatusWriter records the status of an HTTP response.
type StatusWriter struct {
	http.ResponseWriter
	Status int // 0: http.StatusOK
}

// Unwrap lets handlers flush the response, and take over the connection for a WebSocket.
func (w *StatusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *StatusWriter) WriteHeader(status int) {
	w.Status = status
	w.ResponseWriter.WriteHeader(status)
}
