package gateway

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"io"
	"net/http"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// Call is an HTTP request that the JSON gateway is passing on to the gRPC server.
//
// The gRPC server hands each large response directly to the Call, and sends an empty placeholder through gRPC. If the
// response itself went through gRPC, it would be in memory four times: encoded, received, decoded and as JSON.
type Call struct {
	client budget.Client
	tls    *tls.ConnectionState
	ended  context.Context //nolint:containedctx // ends when nothing more is written
	large  chan largeMessage
}

type largeMessage struct {
	proto.Message
	reservation *budget.Reservation
	stop        func() bool // ends the wait for the end of the call
}

// Call returns the JSON gateway request on whose behalf a gRPC handler runs, or nil.
func (g *Gateway) Call(ctx context.Context) *Call {
	o := ReceivedOrigin(ctx)
	if o == nil {
		return nil
	}
	found, _ := g.calls.Load(o.callID)
	c, _ := found.(*Call)
	return c
}

// IsRelayed reports whether a gRPC handler's context belongs to a call from the JSON gateway. Unlike [Gateway.Call], it
// still works after the HTTP request has ended.
func IsRelayed(ctx context.Context) bool {
	o := ReceivedOrigin(ctx)
	return o != nil && o.callID != ""
}

// TLS returns the state of the HTTP request's connection, or nil if that is plain text.
func (c *Call) TLS() *tls.ConnectionState { return c.tls }

// Client returns the sender of the HTTP request.
func (c *Call) Client() budget.Client { return c.client }

// Deliver queues the large response m for the HTTP client, and waits if another one is still queued. The memory
// reservation r is released when m is written or the call has ended. The caller must then send an empty message
// through gRPC, which the gateway replaces by m.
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

// serveJSON passes a request on to the gRPC server, and writes the responses.
func (g *Gateway) serveJSON(w http.ResponseWriter, r *http.Request) {
	ended, end := context.WithCancel(context.Background())
	defer end()
	c := &Call{client: budget.HTTPClient(r), tls: r.TLS, ended: ended, large: make(chan largeMessage, 1)}
	origin := OriginOf(r.Context())
	origin.callID = rand.Text()
	g.calls.Store(origin.callID, c)
	defer g.calls.Delete(origin.callID)
	_, webSocket := w.(*messageWriter)
	out := &callWriter{ResponseWriter: w, call: c, http1: r.ProtoMajor == 1 && !webSocket}
	out.conn, _ = r.Context().Value(http.LocalAddrContextKey).(observable)
	ctx, cancel := context.WithCancelCause(context.WithValue(r.Context(), OriginKey{}, origin))
	defer cancel(nil)
	r = r.WithContext(ctx)
	body := &largeBody{ReadCloser: r.Body, request: r, slots: g.decoders, intake: g.intake, stream: IsStream(r.URL.Path), cancel: cancel}
	if r.ProtoMajor == 1 { // in package http's HTTP/2, unread bodies would block the other requests of their connection
		body.size = g.maxMessage / jsonPerByte
	}
	if !body.stream { // another goroutine reads a stream, and may outlive this call
		defer body.end()
	}
	r.Body = body
	if zeroTimeout.MatchString(r.Header.Get("Grpc-Timeout")) {
		r.Header.Del("Grpc-Timeout")
	}
	g.json.ServeHTTP(out, r)
}

// zeroTimeout matches a Grpc-Timeout header of zero. etcd ignores such a header, but grpc-gateway would treat the
// request as timed out.
var zeroTimeout = regexp.MustCompile(`^0+[HMSmun]$`)

// callWriter writes the HTTP response of a [Call]. It replaces each empty placeholder message from the gRPC server by
// the large message that was passed to [Call.Deliver].
type callWriter struct {
	http.ResponseWriter
	call    *Call
	conn    observable // may be nil
	http1   bool
	replace bool // the next Write holds an empty message that stands for a large one

	// chunks is true for a stream over HTTP/1. Each message and its newline must then be one chunk,
	// because clients such as etcd3gw decode each chunk by itself.
	chunks bool
}

// observable is a connection that reports the progress of a long write; see package listener.
type observable interface {
	ObserveWrites(func(n int)) (stop func())
}

// beforeMessage tells a callWriter how to write m, the next gRPC response. At the start of a stream, m is nil.
func beforeMessage(_ context.Context, w http.ResponseWriter, m proto.Message) error {
	if w, ok := w.(*callWriter); ok {
		w.chunks = w.chunks || m == nil && w.http1
		w.replace = m != nil && len(w.call.large) > 0 && proto.Size(m) == 0
	}
	return nil
}

// Unwrap lets [http.ResponseController] flush the response.
func (w *callWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write implements http.ResponseWriter. b is a whole message, or the newline that follows a
// message of a stream.
func (w *callWriter) Write(b []byte) (int, error) {
	switch {
	case w.replace:
		w.replace = false
		return len(b), w.writeLarge(b)
	case !w.chunks:
		return w.ResponseWriter.Write(b)
	case string(b) == "\n":
		return len(b), nil // it was written with its message
	}
	_, err := w.ResponseWriter.Write(append(slices.Clip(b), '\n'))
	return len(b), err
}

// writeLarge writes a large response that bypassed gRPC. b is the JSON of the empty placeholder that gRPC carried
// instead.
func (w *callWriter) writeLarge(b []byte) error {
	m := <-w.call.large
	m.stop()
	r := m.reservation
	defer r.Release()
	if !w.chunks {
		return writeInPlace(r.Track(w.ResponseWriter), b, m.Message)
	}
	// Buffer the whole JSON: each message must be a single HTTP chunk, and net/http turns every write into a chunk.
	var line bytes.Buffer
	line.Grow(base64.StdEncoding.EncodedLen(proto.Size(m.Message)) + 4<<10)
	if err := writeInPlace(&line, b, m.Message); err != nil {
		return err
	}
	line.WriteByte('\n')
	r.GrowTo(int64(line.Cap()))
	if w.conn != nil {
		defer w.conn.ObserveWrites(r.Sent)()
	}
	_, err := w.ResponseWriter.Write(line.Bytes())
	return err
}

// writeInPlace writes the JSON in b to w, substituting m for the "{}" placeholder.
func writeInPlace(w io.Writer, b []byte, m proto.Message) error {
	before, after, _ := bytes.Cut(b, []byte("{}")) // a stream wraps each message in another object
	out := jsonWriter{Writer: bufio.NewWriterSize(w, 32<<10)}
	out.put(before)
	out.message(m.ProtoReflect())
	out.put(after)
	return out.finish()
}
