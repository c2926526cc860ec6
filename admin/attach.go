package admin

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/private"
)

// attachedRequest is the type of the requests between members that use [Attach]. It must never change.
const attachedRequest = 0xff

// attachedPrefix is the start of each request that members send each other for the routes of [Attach]. The type byte
// alone can't identify them, because the embedding program may use the same type for its own requests.
var attachedPrefix = append([]byte{attachedRequest}, "/v1/"...)

// Routes makes the HTTP handlers for one node. [Attach] returns it. Its methods are safe for concurrent use.
type Routes struct {
	// Authorize reports whether the caller may change the cluster through [Routes.ReadWrite], and download the state
	// through [Routes.Snapshot]. The commands send --user as HTTP basic authentication. Set Authorize before you call
	// those methods.
	//
	// If Authorize is nil, only requests to a loopback address or a Unix socket are accepted. Set it behind a reverse proxy:
	// a proxy that replaces the Host header and adds no header such as X-Forwarded-For looks like a local caller.
	Authorize func(*http.Request) bool

	events  adminapi.Recorder
	peerTLS bool
	cfg     muster.Config           // the configuration that was passed to Attach
	handler atomic.Pointer[Handler] // responds to other members; nil until the node is known
}

// Attach prepares the configuration of a node for the routes under /v1/. Call it before [muster.Start], and
// when cfg is otherwise complete: it wraps cfg.OnEvent and cfg.Answer. Each node needs its own call.
//
// After the start, call [Routes.ReadOnly] or [Routes.ReadWrite] on every member, even on one that serves
// no HTTP: from then on the member tells the others its status. Members use the peer connections for
// that, so they need no ClientAdvertise.
func Attach(cfg *muster.Config) *Routes {
	tls := cfg.PeerTLS
	r := &Routes{peerTLS: tls.CertFile != "" || tls.Source != nil || tls.Auto || cfg.Token != "", cfg: *cfg}
	onEvent, answer := cfg.OnEvent, cfg.Answer
	cfg.OnEvent = func(e event.Event) {
		r.events.Add(e)
		if onEvent != nil {
			onEvent(e)
		}
	}
	cfg.Answer = func(ctx context.Context, from cluster.NodeID, request []byte) ([]byte, error) {
		if !bytes.HasPrefix(request, attachedPrefix) {
			if answer == nil {
				return nil, fmt.Errorf("%w: this member has no Config.Answer", muster.ErrRefused)
			}
			return answer(ctx, from, request)
		}
		h := r.handler.Load()
		if h == nil {
			return nil, fmt.Errorf("%w: this member has no admin handler yet", muster.ErrRefused)
		}
		return h.Answer(ctx, from, request[1:])
	}
	return r
}

// ReadOnly returns a handler for the path /v1/ that shows the cluster and refuses all changes. The
// commands status, why, members, plan and policy work with it. The handler does not authenticate. It shows
// names, addresses and events, but no commands and no state. After the node has stopped, it serves only the
// events and, if an error has stopped the node, the reason.
func (r *Routes) ReadOnly(node *muster.Node) http.Handler {
	h := r.newHandler(node)
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodGet && req.Method != http.MethodHead {
			deny(w, "this endpoint is read-only; changes need one that the program serves with admin.Routes.ReadWrite")
			return
		}
		h.ServeHTTP(w, req)
	})
}

// ReadWrite is like [Routes.ReadOnly], but also accepts the POST requests that change the cluster, from the callers that
// [Routes.Authorize] admits. These can remove members and add cluster tokens. Cross-site POSTs from browsers are refused.
func (r *Routes) ReadWrite(node *muster.Node) http.Handler {
	protection := http.NewCrossOriginProtection()
	protection.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		deny(w, "a page of another web site may not change the cluster")
	}))
	return protection.Handler(r.newHandler(node))
}

func (r *Routes) newHandler(node *muster.Node) http.Handler {
	h := NewHandler(Config{
		Node:        node,
		Authorize:   r.Authorize,
		events:      &r.events,
		PeerTLS:     r.peerTLS,
		RequestType: attachedRequest,
		Authority:   node.Authority(),
		Protection: func() Protection {
			return Protection{Peers: NodeProtection(r.cfg, node.Authority(), private.NodeOf(node).MovingToTLS())}
		},
		Disk: func() DiskUsage {
			free, total, err := node.DiskSpace()
			if err != nil {
				return DiskUsage{Err: err.Error()}
			}
			return DiskUsage{Free: free, Total: total}
		},
	})
	r.handler.Store(h)
	// Return ErrStopped once the node has stopped, except for the routes that explain the stop. The HTTP server may
	// outlive the node, whose status would then name an outdated leader.
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		reason := node.Err()
		explains := req.URL.Path == "/v1/events" || req.URL.Path == "/v1/why" && reason != nil
		if node.Status().State != "stopped" || explains {
			h.ServeHTTP(w, req)
			return
		}
		err := muster.ErrStopped
		if reason != nil {
			err = fmt.Errorf("%w: %w", err, reason)
		}
		code, response := h.errorResponse(err)
		adminapi.WriteJSON(w, code, response)
	})
}
