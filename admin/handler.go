package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/wait"
)

// Node has the methods of *muster.Node that a [Handler] uses. Later releases may add methods, so a custom
// implementation should embed *muster.Node.
type Node interface {
	Explains
	ReadIndex(ctx context.Context) (uint64, error)
	Ask(ctx context.Context, to cluster.NodeID, request []byte) ([]byte, error)
	Approve(ctx context.Context, peerURL string) (cluster.Announced, error)
	Promote(ctx context.Context, id cluster.NodeID) error
	Remove(ctx context.Context, id cluster.NodeID) error
	RemoveBelowFloor(ctx context.Context, id cluster.NodeID) error
	Leave(ctx context.Context) error
	LeaveBelowFloor(ctx context.Context) error
	Transfer(ctx context.Context, to cluster.NodeID) error
	AbandonGenesis(ctx context.Context, gone []string) error
	SetPolicy(ctx context.Context, settings map[string]string, why string) error
	Plan(ctx context.Context, suppose string) (event.Forecast, error)
}

// Config configures a [Handler]. Node and RequestType are required.
type Config struct {
	Node    Node
	Timeout time.Duration    // of a request that waits for the cluster; default: 7 s
	Events  *Recorder        // for /v1/events; default: no events
	Disk    func() DiskUsage // measures this member for /v1/disk; default: all figures are 0
	PeerTLS bool             // members speak TLS, so the URL of an approved node begins with https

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
	// OldestRelease is the oldest release of muster that can open this member's files, if they set a limit that no
	// required feature shows. The cluster status takes it into account.
	OldestRelease string
	// StoreFormat returns the format of the store in a cluster that requires these features, for the cluster status.
	// Default: the status has no format.
	StoreFormat func(required cluster.Features) int

	// RequestType is the type of the requests that the members' handlers send each other. Register
	// [Handler.Answer] for it in the node's [muster.RequestMux], as the example of [NewHandler] does.
	RequestType byte
	// PeerTimeout is how long the handler waits for another member. It is doubled if only one of the two members is in
	// the policy's voter zones. Default: 1 s.
	PeerTimeout time.Duration
	// Fallback returns an HTTP client for a member whose release is too old to report its status over the peer
	// connections. Default: that member's figures are missing from responses.
	Fallback func(cluster.Member) (*Client, error)
}

// Handler serves the routes under /v1/. It does not authenticate: the program must decide who may
// send POST requests, which change the cluster.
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

// A Func handles a request. Its result is sent as JSON, or its error as an [Error].
type Func func(ctx context.Context, r *http.Request) (any, error)

// Handle registers f for an [http.ServeMux] pattern. The context passed to f expires after Config.Timeout.
func (h *Handler) Handle(pattern string, f Func) {
	h.handle(pattern, func(ctx context.Context, r *http.Request) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, h.cfg.Timeout)
		defer cancel()
		return f(ctx, r)
	})
}

// handle is like [Handler.Handle], but doesn't apply Config.Timeout: f must set its own timeout.
func (h *Handler) handle(pattern string, f Func) {
	h.patterns = append(h.patterns, pattern)
	h.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		response, err := f(r.Context(), r)
		code := http.StatusOK
		if err != nil {
			code, response = h.errorResponse(err)
		}
		WriteJSON(w, code, response)
	})
}

// Patterns returns the patterns of all routes, so that a program can register each with its own checks.
func (h *Handler) Patterns() []string { return slices.Clone(h.patterns) }

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) { h.mux.ServeHTTP(w, r) }

// MaxBodyBytes is how much of a request's body [ReadJSON] reads.
const MaxBodyBytes = 1 << 20

// ReadJSON decodes the body of a request into v. An empty body leaves v unchanged. A body with more than 4,096 entries
// in its lists is refused before it is decoded.
func ReadJSON(r *http.Request, v any) error {
	body, err := io.ReadAll(io.LimitReader(r.Body, MaxBodyBytes))
	if err := elements.CheckBody(body); err != nil {
		return fmt.Errorf("%w: %w", muster.ErrConfig, err)
	}
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(body)).Decode(v)
	}
	if err != nil && err != io.EOF {
		return fmt.Errorf("%w: the body must be a JSON object of at most 1 MiB: %w", muster.ErrConfig, err)
	}
	return nil
}

// WriteJSON responds with a status code, and with v as JSON.
func WriteJSON(w http.ResponseWriter, code int, v any) {
	b, err := json.Marshal(v)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(append(b, '\n')) // it fails when the client has disconnected
}

// isSet reports whether a parameter of the query is present and neither 0 nor false.
func isSet(r *http.Request, name string) bool {
	v := r.URL.Query().Get(name)
	return v != "" && v != "0" && v != "false"
}
