// Package console serves the web page at /console. The page shares [Changes] and [Diff] with `muster history`.
//
// The HTML, CSS and JavaScript files are in ./page, and need no build step. The
// page gets the state of the cluster from routes of package server. Its key browser sends
// POST requests with JSON to /console/api/. Everything under that path is private to the
// page and may change in any release. The page can't use the JSON API under /v3/, which
// refuses client certificates and counts all keys of a range to return the first few.
//
// Writes are passed to the etcd API on behalf of the user. Reads use the store directly,
// with the permission checks of the etcd API. In JSON, keys and values are base64, and
// 64-bit numbers are strings.
package console

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/budget"
	"github.com/musterhq/muster/server/internal/service"
)

// API is the server of the etcd API. Package etcdapi documents its methods.
type API interface {
	HTTPContext(r *http.Request) context.Context
	OnBehalf(ctx context.Context) context.Context
	ReadLocal(ctx context.Context, read func(*kv.Auth, kv.Caller) error) error
	Account(ctx context.Context, kind budget.Kind, key, end []byte) *budget.Account
	MaxMessageBytes() int
}

// Store holds the member's keys. Package kv documents its methods.
type Store interface {
	RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error
	LastChange(key []byte, rev int64) (*mvccpb.KeyValue, error)
	Revision() (current, compacted int64)
	Lease(id int64) (kv.Lease, bool)
	Leases() []kv.Lease
	EachLeaseKey(ctx context.Context, id int64, visit func(key []byte) error) error
	EachLeasedKey(ctx context.Context, visit func(lease int64, key []byte) error) error
}

// Console serves the web console's page and its requests.
type Console struct {
	API    API
	Conn   grpc.ClientConnInterface // connects to API
	Node   service.Node
	Store  Store
	NoKeys bool // turns the key browser off

	// OnRead is called after a request has read keys from Store, or failed to. Optional.
	OnRead func(ctx context.Context, key, end []byte, err error)
	// LeaseLeft asks the leader for the TTLs of a lease, in seconds. ok is false if there is no such lease.
	LeaseLeft func(ctx context.Context, id int64) (left, granted int64, ok bool, err error)

	scanning chan struct{} // lets one request at a time scan leases or locks, which limits memory and CPU time
}

// readRequest is a request that reads keys from the store.
type readRequest interface {
	// keys returns the range that the request reads, as a key and a range end of the etcd API.
	keys() (key, end []byte)
}

// Register adds the console's routes to mux. Cross-origin requests must be refused
// before they reach mux, because browsers attach client certificates to them.
func (c *Console) Register(mux *http.ServeMux) {
	c.scanning = make(chan struct{}, 1)
	mux.HandleFunc("GET /console", servePage)
	mux.HandleFunc("GET /console/{$}", redirectToPage)
	mux.HandleFunc("GET /console/{file}", servePage)
	mux.Handle("POST /console/api/sign-in", handle(c, c.signIn))
	mux.Handle("POST /console/api/session", handle(c, c.session))
	mux.Handle("POST /console/api/list", handle(c, c.list))
	mux.Handle("POST /console/api/get", handle(c, c.get))
	mux.Handle("POST /console/api/history", handle(c, c.history))
	mux.Handle("POST /console/api/lease", handle(c, c.lease))
	mux.Handle("POST /console/api/leases", handle(c, c.leases))
	mux.Handle("POST /console/api/locks", handle(c, c.locks))
	mux.Handle("POST /console/api/write", handle(c, c.write))
}

const noKeys = "the key browser is off, because this member runs with {--enable-grpc-gateway=false}"

// handle returns a handler that decodes a request, calls f, and sends f's result as JSON. If
// the result is large, the handler drops it, waits for memory and calls f again. So only a
// function that changes nothing may return a large result.
func handle[Req, Resp any](c *Console, f func(context.Context, Req) (Resp, error)) http.HandlerFunc {
	call := func(w http.ResponseWriter, r *http.Request) (encoded []byte, held *budget.Reservation, err error) {
		if c.NoKeys {
			return nil, nil, status.Error(codes.PermissionDenied, wording.Expand(noKeys))
		}
		var req Req
		body := http.MaxBytesReader(w, r.Body, 2*int64(c.API.MaxMessageBytes())) // base64 adds a third
		if err := json.NewDecoder(body).Decode(&req); err != nil {
			if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
				return nil, nil, rpctypes.ErrGRPCRequestTooLarge
			}
			return nil, nil, status.Errorf(codes.InvalidArgument, "invalid request: %v", err)
		}
		ctx := c.API.HTTPContext(r)
		open := func() *budget.Account { return c.API.Account(ctx, budget.Unary, nil, nil) }
		held, err = budget.Fit(ctx, open, func(allowed int64) (int64, error) {
			resp, err := f(ctx, req)
			if err != nil {
				return 0, err
			}
			b, err := json.Marshal(resp)
			if int64(len(b)) <= allowed {
				encoded = b
			}
			return int64(len(b)), err
		})
		if read, ok := any(req).(readRequest); ok && c.OnRead != nil {
			key, end := read.keys()
			c.OnRead(ctx, key, end, err)
		}
		return encoded, held, err
	}
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		// Write errors are ignored, because they mean that the client has disconnected.
		switch encoded, held, err := call(w, r); {
		case err != nil:
			w.WriteHeader(httpStatus(err))
			_ = json.NewEncoder(w).Encode(map[string]string{"error": status.Convert(err).Message()})
		case held == nil:
			_, _ = w.Write(append(encoded, '\n'))
		default:
			defer held.Release()
			held.StartSending()
			_, _ = held.Track(w).Write(append(encoded, '\n'))
		}
	}
}

// httpStatus returns the HTTP status code for an etcd API error. A code below 500 means that the request changed
// nothing. A 401 makes the web console ask the user to sign in.
func httpStatus(err error) int {
	if errors.Is(err, kv.ErrUserEmpty) || errors.Is(err, kv.ErrAuthOldRevision) {
		return http.StatusUnauthorized
	}
	switch status.Code(err) {
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.Aborted:
		return http.StatusConflict
	case codes.InvalidArgument, codes.NotFound, codes.OutOfRange, codes.FailedPrecondition, codes.ResourceExhausted:
		return http.StatusBadRequest
	default:
		return http.StatusServiceUnavailable
	}
}
