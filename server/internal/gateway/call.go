package gateway

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"net/http"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/budget"
)

// Call is a request that the gateway is passing on to the gRPC server.
//
// The gRPC server hands large messages directly to the Call, and sends an empty message in
// place of each. On the usual way, a message would be in memory four times over: encoded,
// received, decoded and as JSON.
type Call struct {
	id     string
	client budget.Client
	ended  context.Context //nolint:containedctx // ends when nothing more is written
	large  chan largeMessage
}

type largeMessage struct {
	proto.Message
	reservation *budget.Reservation
	stop        func() bool // ends the wait for the end of the call
}

// callKey is the key of a call's ID in its gRPC metadata. The ID is random, so that no client
// can name the call of another.
const callKey = "muster-gateway-call"

// Call returns the call to which the context of a gRPC handler belongs, or nil.
func (g *Gateway) Call(ctx context.Context) *Call {
	ids := metadata.ValueFromIncomingContext(ctx, callKey)
	if len(ids) == 0 {
		return nil
	}
	found, _ := g.calls.Load(ids[len(ids)-1]) // earlier values are from the client's headers
	c, _ := found.(*Call)
	return c
}

// Client returns the sender of the HTTP request.
func (c *Call) Client() budget.Client { return c.client }

// Deliver queues m for the client, and releases r when m is written or the call has ended. It
// waits while another message is queued. The caller must then send an empty message.
func (c *Call) Deliver(ctx context.Context, m proto.Message, r *budget.Reservation) error {
	r.StartSending()
	select {
	case c.large <- largeMessage{m, r, context.AfterFunc(c.ended, r.Release)}:
		return nil
	case <-ctx.Done():
		r.Release()
		return ctx.Err()
	}
}

type callContextKey struct{}

// serveJSON passes a request on to the gRPC server, and writes the responses.
func (g *Gateway) serveJSON(w http.ResponseWriter, r *http.Request) {
	ended, end := context.WithCancel(context.Background())
	defer end()
	c := &Call{id: rand.Text(), client: budget.HTTPClient(r), ended: ended, large: make(chan largeMessage, 1)}
	g.calls.Store(c.id, c)
	defer g.calls.Delete(c.id)
	g.json.ServeHTTP(&callWriter{ResponseWriter: w, call: c}, r.WithContext(context.WithValue(r.Context(), callContextKey{}, c)))
}

// callMetadata returns the metadata by which the gRPC server finds the call of a request.
func callMetadata(ctx context.Context, _ *http.Request) metadata.MD {
	return metadata.Pairs(callKey, ctx.Value(callContextKey{}).(*Call).id)
}

// callWriter writes the responses of a call, with the large messages in place of empty ones.
type callWriter struct {
	http.ResponseWriter
	call    *Call
	replace bool // the next Write holds an empty message that stands for a large one
}

// beforeMessage is called before a message from the gRPC server is written to w.
func beforeMessage(_ context.Context, w http.ResponseWriter, m proto.Message) error {
	if w, ok := w.(*callWriter); ok {
		w.replace = m != nil && len(w.call.large) > 0 && proto.Size(m) == 0
	}
	return nil
}

// Unwrap lets [http.ResponseController] flush the response.
func (w *callWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write implements http.ResponseWriter.
func (w *callWriter) Write(b []byte) (int, error) {
	if !w.replace {
		return w.ResponseWriter.Write(b)
	}
	w.replace = false
	m := <-w.call.large
	m.stop()
	defer m.reservation.Release()
	before, after, _ := bytes.Cut(b, []byte("{}")) // a stream wraps each message in another object
	out := jsonWriter{Writer: bufio.NewWriterSize(m.reservation.Track(w.ResponseWriter), 32<<10)}
	out.put(before)
	out.message(m.ProtoReflect())
	out.put(after)
	return len(b), out.finish()
}
