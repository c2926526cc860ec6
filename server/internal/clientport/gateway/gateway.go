// Package gateway serves the etcd v3 API as JSON, over HTTP and over WebSockets. It
// passes the requests on to the gRPC server of the same process.
package gateway

import (
	"context"
	"net/http"
	goruntime "runtime"
	"sync"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	electiongw "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb/gw"
	lockgw "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// Gateway is the [http.Handler] for all paths under /v3/. Its methods are safe for
// concurrent use.
type Gateway struct {
	json       http.Handler
	maxMessage int64         // bytes in JSON
	calls      sync.Map      // each *Call in flight, by its ID
	decoders   *budget.Slots // see largeBody
	intake     *budget.Intake

	closed context.Context
	close  context.CancelFunc

	mu       sync.Mutex
	stopping bool
	sockets  sync.WaitGroup // open WebSockets; none is added when stopping
}

// Limits are the gRPC server's limits on one message. The gateway applies them before it decodes the JSON.
type Limits struct {
	MessageBytes int // in protobuf
	Elements     int // see package elements
	// ElementsError returns the gRPC error for a request that package elements has refused with err.
	ElementsError func(req any, err error) error
}

// New returns a gateway to the gRPC server behind conn. Large requests must first reserve memory from the given
// [budget.Intake].
func New(conn *grpc.ClientConn, limits Limits, intake *budget.Intake) *Gateway {
	g := &Gateway{maxMessage: jsonPerByte * int64(limits.MessageBytes), decoders: budget.NewSlots(goruntime.GOMAXPROCS(0)), intake: intake}
	g.closed, g.close = context.WithCancel(context.Background())
	mux := runtime.NewServeMux(
		runtime.WithMarshalerOption(runtime.MIMEWildcard, limited{marshaler(), limits}),
		runtime.WithErrorHandler(writeError),
		runtime.WithStreamErrorHandler(streamError),
		runtime.WithLegacyHeaderMatching(), // as in etcd, a Grpc-Metadata-* header becomes gRPC metadata
		runtime.WithForwardResponseOption(beforeMessage),
	)
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		gw.RegisterKVHandler, gw.RegisterWatchHandler, gw.RegisterLeaseHandler,
		gw.RegisterClusterHandler, gw.RegisterMaintenanceHandler, gw.RegisterAuthHandler,
		lockgw.RegisterLockHandler, electiongw.RegisterElectionHandler,
	} {
		if err := register(context.Background(), mux, conn); err != nil {
			panic(err) // the generated code has an invalid path
		}
	}
	g.json = mux
	return g
}

// jsonOptions select the JSON encoding of etcd: field names of the .proto files,
// bytes in base64, 64-bit numbers as strings, and no fields with the value zero.
var jsonOptions = protojson.MarshalOptions{UseProtoNames: true}

func marshaler() runtime.Marshaler { return &runtime.JSONPb{MarshalOptions: jsonOptions} }

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if IsWebSocket(r) {
		g.serveWebSocket(w, r)
	} else {
		g.serveJSON(w, r)
	}
}

// Shutdown refuses new WebSockets. Open WebSockets continue, and their close frames will
// say that the member is stopping. [Gateway.Wait] returns when all have ended.
func (g *Gateway) Shutdown() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopping = true
}

// Wait returns when all WebSockets have ended. Call [Gateway.Shutdown] first.
func (g *Gateway) Wait() { g.sockets.Wait() }

// Close ends all open WebSockets at once. It may be called more than once.
func (g *Gateway) Close() { g.close() }
