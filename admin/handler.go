package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/wait"
)

// Config configures a [Handler]. Node and RequestType are required.
type Config struct {
	Node    Node             // a *muster.Node
	Timeout time.Duration    // of a request that waits for the cluster; default: 7 s
	Disk    func() DiskUsage // measures this member for /v1/disk; default: all figures are 0
	PeerTLS bool             // members speak TLS, so the URL of an approved node begins with https

	// Authorize reports whether the caller may send a request that changes the cluster. It has the same default as
	// [Routes.Authorize].
	Authorize func(*http.Request) bool
	// Authority is the result of [muster.Node.Authority]. Without it, the routes under /v1/trust are refused.
	Authority *muster.Authority
	// RefuseIssue, if not nil, is the response to each request for a new client certificate. Set it if clients could
	// not connect with one.
	RefuseIssue error
	// CheckClients returns an error if a running client may still use a certificate of the old authority, although
	// that was renewed. It is called before the authority is retired. Default: the renewals suffice.
	CheckClients func(context.Context) error
	// Protection reports how this member's ports are secured, for the cluster status. Default: reported as unknown.
	Protection func() Protection

	// RequestType is the type of the requests that the members' handlers send each other. Register
	// [Handler.Answer] for it in the node's [muster.RequestMux], as the example of [NewHandler] does.
	RequestType byte
	// PeerTimeout is how long the handler waits for another member. It is doubled if only one of the two members is in
	// the policy's voter zones. Default: 1 s.
	PeerTimeout time.Duration

	events *adminapi.Recorder // for /v1/events; only Attach sets it
}

// Handler serves the routes under /v1/. It serves GET and HEAD requests to anyone, and other requests to the callers that
// Config.Authorize admits.
type Handler struct {
	cfg  Config
	node Node
	mux  http.ServeMux

	patterns  []string
	measuring wait.Shared[DiskUsage]
}

// defaultTimeout is how long a request waits for the cluster by default.
const defaultTimeout = 7 * time.Second

// NewHandler returns a handler with the routes that every node has. Most programs use [Attach] instead.
func NewHandler(cfg Config) *Handler {
	cfg.Timeout, cfg.PeerTimeout = cmp.Or(cfg.Timeout, defaultTimeout), cmp.Or(cfg.PeerTimeout, time.Second)
	h := &Handler{cfg: cfg, node: cfg.Node}
	h.handle("GET /v1/status", h.status)
	h.handle("GET /v1/disk", h.disk)
	h.handle("GET /v1/why", h.why)
	h.handle("GET /v1/events", h.events)
	h.Handle("GET /v1/plan", h.plan)
	h.Handle("GET /v1/policy", h.policy)
	h.Handle("POST /v1/policy", h.setPolicy)
	h.Handle("POST /v1/members/{id}/remove", h.remove)
	h.Handle("POST /v1/members/{id}/promote", h.promote)
	h.Handle("POST /v1/approve", h.approve)
	h.Handle("POST /v1/leave", h.leave)
	h.Handle("POST /v1/transfer", h.transfer)
	h.Handle("POST /v1/abandon-genesis", h.abandonGenesis)
	h.Handle("GET /v1/trust", h.withAuthority(trust))
	h.Handle("GET /v1/trust/authorities", h.withAuthority(authorities))
	h.Handle("GET /v1/trust/certificates", h.withAuthority(certificates))
	h.Handle("POST /v1/trust/certificates", h.withAuthority(h.issue))
	h.Handle("POST /v1/trust/certificates/limited", h.withAuthority(h.issue))
	h.Handle("POST /v1/trust/certificates/{serial}/revoke", h.withAuthority(h.revokeCertificate))
	h.Handle("POST /v1/trust/certificates/revoke-all", h.withAuthority(h.revokeAll))
	h.Handle("POST /v1/trust/renew", h.withAuthority(renew))
	h.Handle("POST /v1/trust/tokens", h.withAuthority(addToken))
	h.Handle("POST /v1/trust/tokens/{id}/revoke", h.withAuthority(revokeToken))
	h.Handle("POST /v1/trust/rotate", h.withAuthority(rotate))
	h.Handle("POST /v1/trust/retire", h.withAuthority(h.retire))
	return h
}

// Handle registers f for an [http.ServeMux] pattern. The result of f is sent as JSON, or its error as an [Error]. The
// context passed to f expires after Config.Timeout.
func (h *Handler) Handle(pattern string, f func(context.Context, *http.Request) (any, error)) {
	h.handle(pattern, func(ctx context.Context, r *http.Request) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, h.cfg.Timeout)
		defer cancel()
		return f(ctx, r)
	})
}

// handle is like [Handler.Handle], but doesn't apply Config.Timeout: f must set its own timeout.
func (h *Handler) handle(pattern string, f adminapi.Func) {
	h.patterns = append(h.patterns, pattern)
	h.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		response, err := f(r.Context(), r)
		code := http.StatusOK
		if err != nil {
			code, response = h.errorResponse(err)
		}
		adminapi.WriteJSON(w, code, response)
	})
}

func (h *Handler) events(context.Context, *http.Request) (any, error) {
	return cmp.Or(h.cfg.events, &adminapi.Recorder{}).Events(), nil
}

// Patterns returns the patterns of all routes, so that a program can register each with its own checks.
func (h *Handler) Patterns() []string { return slices.Clone(h.patterns) }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead || authorized(w, r, h.cfg.Authorize) {
		h.mux.ServeHTTP(w, r)
	}
}

// isSet reports whether a parameter of the query is present and neither 0 nor false.
func isSet(r *http.Request, name string) bool {
	v := r.URL.Query().Get(name)
	return v != "" && v != "0" && v != "false"
}
