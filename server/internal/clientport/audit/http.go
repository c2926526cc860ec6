package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"strings"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/server/internal/clientport/gateway"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

const (
	// maxActionBytes limits the combined length of the HTTP method and path in an audit record.
	maxActionBytes = 1 << 10
	// maxResponseBytes is how much of a response under /v1/ is examined.
	maxResponseBytes = 64 << 10
)

// parameters are the query parameters that are recorded. Others may hold secrets.
var parameters = []string{"to", "addr", "gone", "below_floor", "folder", "name", "offset", "prefix", "keys", "bytes"}

// Serve calls next, and writes an audit record if the request's route calls for one. r must come from [route.With],
// and its context must have a [gateway.Origin].
func (l *Log) Serve(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	if l == nil {
		next(w, r)
		return
	}
	checked := route.RequestOf(r.Context())
	via, class := cmp.Or(checked.Via, "http"), checked.Audit
	if checked.Permission == route.AsRPC && gateway.IsWebSocket(r) {
		via = "websocket"
	}
	origin := gateway.OriginOf(r.Context())
	origin.Sender = newSender(via, r.RemoteAddr, r.TLS)
	var user string
	if class == route.Change { // the request may end the user's token
		user = l.cfg.User(l.cfg.HTTPContext(r))
	}
	resp := &response{StatusWriter: route.StatusWriter{ResponseWriter: w}, isChange: class == route.Change}
	next(resp, r)

	wanted := l.wants(class, resp.result(nil))
	if class == route.Forwarded { // if it has become a gRPC call or a read of the console, that gets the record
		wanted = !origin.Forwarded() && !origin.ReadKeys && resp.Status >= http.StatusBadRequest
	}
	if !wanted && !checked.PasswordChecked && !checked.ProofChecked {
		return
	}
	if user = cmp.Or(checked.User, user); user == "" && !checked.PasswordChecked {
		user = l.cfg.User(l.cfg.HTTPContext(r))
	}
	l.recordHTTP(origin.Sender, user, checked, r, resp)
}

// requestBody holds the fields of an HTTP request's JSON body that go into the audit log: the destination or source
// of data, and the user who gets a certificate. The fields have the same names and types as in the handlers, so that
// the audit log decodes the same values as a handler does.
type requestBody struct {
	To         string   `json:"to"`
	S3Endpoint string   `json:"s3_endpoint"`
	EncryptTo  []string `json:"encrypt_to"`
	Endpoints  []string `json:"endpoints"`
	User       string   `json:"user"`
}

func (r *recordBuilder) describeBody(encoded []byte) {
	if elements.CheckBody(encoded) != nil { // the handler refuses it
		return
	}
	var body requestBody
	_ = json.NewDecoder(bytes.NewReader(encoded)).Decode(&body) // the handler refuses an invalid body
	r.text("target", withoutCredentials(body.To))
	r.text("s3_endpoint", withoutCredentials(body.S3Endpoint))
	r.text("encrypt_to", strings.Join(body.EncryptTo, ","))
	for i, e := range body.Endpoints {
		body.Endpoints[i] = withoutCredentials(e)
	}
	r.text("source", strings.Join(body.Endpoints, ","))
	if len(body.Endpoints) > 0 {
		r.text("source_user", body.User)
	} else {
		r.text("for_user", body.User)
	}
}

// reply holds the fields of admin.Done and admin.Error that go into the audit log. It omits the error message, which
// may quote the request body.
type reply struct {
	Done    string         `json:"done"`
	ID      cluster.NodeID `json:"id"`
	Code    string         `json:"code"`
	Outcome admin.Outcome  `json:"outcome"`
}

func (l *Log) recordHTTP(from gateway.Sender, user string, checked *route.Request, r *http.Request, resp *response) {
	var body reply
	_ = json.Unmarshal(resp.body, &body) // a response may have another form
	action := r.Method + " " + r.URL.Path
	action = action[:min(len(action), maxActionBytes)]
	e := entry{sender: from, user: user, action: action, class: checked.Audit, result: resp.result(&body)}
	if e.result != succeeded {
		e.err, body = cmp.Or(body.Code, http.StatusText(resp.Status)), reply{}
	}
	l.record(e, func(rec *recordBuilder) {
		rec.id("member", uint64(body.ID))
		rec.text("done", body.Done)
		if checked.ProofChecked {
			rec.verbatim("token_proof", cmp.Or(checked.TokenID, "invalid"))
		}
		if name, _, ok := r.BasicAuth(); ok && checked.User == "" && (checked.PasswordChecked || e.result == unauthenticated) {
			rec.text("target_user", name)
		}
		if checked.Audit == route.Change || checked.Audit == route.Access {
			query := r.URL.Query()
			for _, name := range parameters {
				rec.text("query_"+name, query.Get(name))
			}
			rec.describeBody(checked.Body)
		}
	})
}

// ConsoleRead records that the console has read keys from the store for the request of ctx.
func (l *Log) ConsoleRead(ctx context.Context, key, end []byte, err error) {
	if l == nil {
		return
	}
	origin := gateway.OriginOf(ctx)
	origin.ReadKeys = true
	e := entry{sender: origin.Sender, action: "Range", class: route.Read, result: resultOf(err, false)}
	if l.wants(route.Read, e.result) {
		e.user, e.err = l.cfg.User(ctx), status.Convert(err).Message()
		l.record(e, func(r *recordBuilder) { r.keys(key, end) })
	}
}

// response wraps a ResponseWriter to capture the outcome of an HTTP request for the audit log.
type response struct {
	route.StatusWriter
	isChange bool
	body     []byte // only of a change
}

// Write implements http.ResponseWriter.
func (r *response) Write(b []byte) (int, error) {
	if r.isChange && len(r.body)+len(b) <= maxResponseBytes {
		r.body = append(r.body, b...)
	}
	return r.ResponseWriter.Write(b)
}

// result classifies the response for the audit log, for example as succeeded or denied. The body may be nil.
func (r *response) result(body *reply) result {
	switch {
	case r.Status < http.StatusBadRequest && (!r.isChange || r.Status < http.StatusMultipleChoices):
		return succeeded
	case r.Status == http.StatusUnauthorized:
		return unauthenticated
	case r.Status == http.StatusForbidden || r.Status == http.StatusMisdirectedRequest:
		return denied
	case r.isChange && r.Status >= http.StatusInternalServerError && (body == nil || body.Outcome != admin.DidNotHappen):
		return unknown
	}
	return failed
}
