package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/gateway"
)

const (
	// maxActionBytes limits the method and the path of a request together.
	maxActionBytes = 1 << 10
	// maxResponseBytes is how much of a response under /v1/ is examined.
	maxResponseBytes = 64 << 10
)

// parameters are the query parameters that are recorded for requests under /v1/. Others may hold secrets.
var parameters = []string{"to", "addr", "gone", "below_floor"}

// httpRequest is an HTTP request in flight.
type httpRequest struct {
	sender
	passedOn atomic.Bool // it has become a gRPC call or a read of the console, which gets the record
}

type httpRequestKey struct{}

// httpRequestOf returns the request to which ctx belongs, or nil.
func httpRequestOf(ctx context.Context) *httpRequest {
	r, _ := ctx.Value(httpRequestKey{}).(*httpRequest)
	return r
}

// PasswordAccepted notes that the sender of the HTTP request of ctx has given the password of user.
func PasswordAccepted(ctx context.Context, user string) {
	if r := httpRequestOf(ctx); r != nil {
		r.user = user
	}
}

// protocolOf returns the field "via" for a request, or "" if requests to its path are not recorded.
func protocolOf(r *http.Request) string {
	switch path := r.URL.Path; {
	case strings.HasPrefix(path, "/v1/"):
		return "http"
	case strings.HasPrefix(path, "/console/api/"):
		return "console"
	case !strings.HasPrefix(path, "/v3/") && !strings.HasPrefix(path, "/v3beta/"):
		return ""
	case gateway.IsWebSocket(r):
		return "websocket"
	}
	return "json"
}

// Handler returns a handler that calls next. It records each request under /v1/ that may change something,
// and the requests to the gateway and the console that fail before they become gRPC calls. asCall converts
// a request to the context that Config.User expects.
func (l *Log) Handler(next http.Handler, asCall func(*http.Request) context.Context) http.Handler {
	if l == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		via := protocolOf(r)
		if via == "" {
			next.ServeHTTP(w, r)
			return
		}
		req, c := &httpRequest{sender: newSender(via, r.RemoteAddr, r.TLS)}, routine
		if via == "http" && r.Method != http.MethodGet && r.Method != http.MethodHead {
			req.user, c = l.cfg.User(asCall(r)), change
		}
		resp := &response{ResponseWriter: w, keepBody: c == change}
		next.ServeHTTP(resp, r.WithContext(context.WithValue(r.Context(), httpRequestKey{}, req)))
		if c == routine && via != "http" && resp.status >= http.StatusBadRequest {
			c = read
			if r.Method == http.MethodPost {
				c = access
			}
		}
		if c != change && req.passedOn.Load() || !l.wants(c, resp.result(nil)) {
			return
		}
		from := req.sender
		if from.user == "" {
			from.user = l.cfg.User(asCall(r))
		}
		l.recordHTTP(from, c, r, resp)
	})
}

// reply has the fields of admin.Done and admin.Error that are recorded. The text of an error is not among
// them, because it may quote the body of the request.
type reply struct {
	Done    string         `json:"done"`
	ID      cluster.NodeID `json:"id"`
	Code    string         `json:"code"`
	Outcome admin.Outcome  `json:"outcome"`
}

func (l *Log) recordHTTP(from sender, c class, r *http.Request, resp *response) {
	var body reply
	_ = json.Unmarshal(resp.body, &body) // a response may have another form
	action := r.Method + " " + r.URL.EscapedPath()
	e := entry{sender: from, action: action[:min(len(action), maxActionBytes)], class: c, result: resp.result(&body)}
	if e.result != succeeded {
		e.err, body = cmp.Or(body.Code, http.StatusText(resp.status)), reply{}
	}
	l.record(e, func(rec *record) {
		rec.id("member", uint64(body.ID))
		rec.text("done", body.Done)
		if name, _, ok := r.BasicAuth(); ok && e.result == unauthenticated {
			rec.text("target_user", name)
		}
		if c == change {
			query := r.URL.Query()
			for _, name := range parameters {
				rec.text("query_"+name, query.Get(name))
			}
		}
	})
}

// ConsoleRead records that the console has read keys from the store for the request of ctx.
func (l *Log) ConsoleRead(ctx context.Context, key, end []byte, err error) {
	if l == nil {
		return
	}
	req := httpRequestOf(ctx)
	req.passedOn.Store(true)
	e := entry{sender: req.sender, action: "Range", class: read, result: resultOf(err, false), err: status.Convert(err).Message()}
	if l.wants(read, e.result) {
		e.user = l.cfg.User(ctx)
		l.record(e, func(r *record) { r.keys(key, end) })
	}
}

// response observes the response to an HTTP request.
type response struct {
	http.ResponseWriter
	status   int // 0: http.StatusOK
	keepBody bool
	body     []byte
}

// Unwrap lets handlers flush the response, and take over the connection for a WebSocket.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (r *response) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (r *response) Write(b []byte) (int, error) {
	if r.keepBody && len(r.body)+len(b) <= maxResponseBytes {
		r.body = append(r.body, b...)
	}
	return r.ResponseWriter.Write(b)
}

// result returns the result of the request. body may be nil.
func (r *response) result(body *reply) result {
	switch {
	case r.status < http.StatusMultipleChoices:
		return succeeded
	case r.status == http.StatusUnauthorized:
		return unauthenticated
	case r.status == http.StatusForbidden || r.status == http.StatusMisdirectedRequest:
		return denied
	case r.keepBody && r.status >= http.StatusInternalServerError && (body == nil || body.Outcome != admin.DidNotHappen):
		return unknown
	}
	return failed
}
