package gateway

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/net/http/httpguts"

	"github.com/musterhq/muster/internal/elements"
)

// IsStream reports whether path names a method that takes a stream of requests rather than a single request.
func IsStream(path string) bool {
	switch path {
	case "/v3/watch", "/v3/lease/keepalive", "/v3beta/watch", "/v3beta/lease/keepalive":
		return true
	}
	return false
}

// IsWebSocket reports whether a request opens a WebSocket.
func IsWebSocket(r *http.Request) bool {
	return httpguts.HeaderValuesContainsToken(r.Header["Connection"], "Upgrade") &&
		httpguts.HeaderValuesContainsToken(r.Header["Upgrade"], "websocket")
}

// MessageTimeout is how long a client may take to send the request of a method that is
// not a stream.
const MessageTimeout = 20 * time.Second

// invalidTimeout is how long a stream stays open after an undecodable message, so that earlier requests still get
// responses. etcd instead keeps the stream open and ignores all further messages.
const invalidTimeout = time.Second

// serveWebSocket serves one method of the API over a WebSocket, which browsers need for
// streams in both directions. The client's messages form the body of one request, and
// each line of the response is sent as a message.
func (g *Gateway) serveWebSocket(w http.ResponseWriter, r *http.Request) {
	if !g.addSocket() {
		http.Error(w, "This member is stopping: use another one.", http.StatusServiceUnavailable)
		return
	}
	defer g.sockets.Done()
	// Once the connection is a WebSocket, package http does not cancel the request's
	// context. So this function cancels its own.
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	defer context.AfterFunc(g.closed, cancel)()
	request, cancelRequest := context.WithCancel(ctx)
	defer cancelRequest()
	out := &messageWriter{ctx: ctx, request: request, header: http.Header{}}
	conn, err := websocket.Accept(w, r, &websocket.AcceptOptions{
		Subprotocols:       []string{"Bearer"},
		InsecureSkipVerify: true, // package access has checked the origin
		// Skip the pong while a message is being sent to a slow client: the WebSocket library closes the connection if
		// a pong takes more than five seconds.
		OnPingReceived: func(context.Context, []byte) bool { return !out.sending.Load() },
	})
	if err != nil {
		return // Accept has sent the response
	}
	conn.SetReadLimit(g.maxMessage)
	out.conn = conn
	body, messages := io.Pipe()
	defer context.AfterFunc(ctx, func() { _ = messages.Close() })()
	var reading sync.WaitGroup
	reading.Go(func() {
		defer cancel()
		receive(ctx, conn, messages, IsStream(r.URL.Path))
	})
	in, invalid := &socketBody{PipeReader: body}, atomic.Pointer[error]{}
	if IsStream(r.URL.Path) {
		in.invalid = func(err error) {
			invalid.Store(&err)
			time.AfterFunc(invalidTimeout, cancelRequest)
		}
	}
	g.serveJSON(out, asPost(r.WithContext(request), in))
	_ = messages.Close() // later messages are ignored
	if ctx.Err() == nil {
		_ = out.flush() // if this fails, so does Close
		_ = conn.Close(g.closeReason(invalid.Load()))
	}
	cancel()
	reading.Wait()
	_ = conn.CloseNow()
}

func (g *Gateway) addSocket() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.stopping {
		g.sockets.Add(1)
	}
	return !g.stopping
}

// closeReason returns the status code and text for a WebSocket close frame. The argument points to the decoding error
// if the client sent an invalid message, and is nil otherwise.
func (g *Gateway) closeReason(invalid *error) (websocket.StatusCode, string) {
	if invalid != nil {
		const maxBytes = 123 // RFC 6455, section 5.5
		code, reason := websocket.StatusInvalidFramePayloadData, (*invalid).Error()
		if errors.As(*invalid, new(tooLongError)) || errors.Is(*invalid, elements.ErrLimit) {
			code = websocket.StatusMessageTooBig // package websocket sends the same code if it detects this first
		}
		return code, strings.ToValidUTF8(reason[:min(len(reason), maxBytes)], "")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopping {
		return websocket.StatusGoingAway, "this member is stopping"
	}
	return websocket.StatusNormalClosure, ""
}

// socketBody is the body of a request whose messages come over a WebSocket.
type socketBody struct {
	*io.PipeReader
	invalid func(error) // called for a message that can't be decoded; nil: the response says so
}

// receive copies the client's WebSocket messages to body until the client disconnects or ctx ends. If stream is false,
// it closes body after the first message, because the gateway waits for EOF before calling the method.
func receive(ctx context.Context, conn *websocket.Conn, body *io.PipeWriter, stream bool) {
	if !stream {
		first, cancel := context.WithTimeout(ctx, MessageTimeout)
		defer cancel()
		if !receiveMessage(first, conn, body) {
			return
		}
		_ = body.Close()
	}
	for receiveMessage(ctx, conn, body) {
	}
}

// receiveMessage copies the next message to body as one line. It returns false when the
// WebSocket has ended. It reads the message even if body is closed, so that later ping
// and close frames are still handled.
func receiveMessage(ctx context.Context, conn *websocket.Conn, body io.Writer) bool {
	_, r, err := conn.Reader(ctx)
	if err != nil {
		return false
	}
	_, _ = io.Copy(body, r)
	if _, err = io.Copy(io.Discard, r); err != nil {
		return false
	}
	_, _ = body.Write([]byte{'\n'})
	return true
}

// asPost converts a WebSocket upgrade request into a POST for the gateway. Browsers can't set an Authorization header
// on a WebSocket, so as in etcd, the login token comes from a cookie or from the subprotocol list "Bearer, TOKEN".
func asPost(r *http.Request, body *socketBody) *http.Request {
	h := http.Header{}
	if p := r.Header.Get("Sec-WebSocket-Protocol"); p != "" {
		h.Set("Authorization", "")
		if _, token, ok := strings.Cut(p, "Bearer,"); ok {
			h.Set("Authorization", "Bearer "+strings.Trim(token, " "))
		}
	}
	if c, err := r.Cookie("token"); err == nil {
		h.Set("Authorization", "Bearer "+c.Value)
	}
	for _, name := range []string{"Origin", "Referer", "Grpc-Metadata-Traceparent", "Grpc-Metadata-Tracestate"} {
		if v := r.Header.Get(name); v != "" {
			h.Set(name, v)
		}
	}
	r.Method, r.Header, r.Body, r.ContentLength = http.MethodPost, h, body, -1
	return r
}

// messageWriter is an [http.ResponseWriter] that sends each line of the body as a
// message. As in etcd, the client does not get the status code and the headers. The
// body tells whether the request succeeded.
type messageWriter struct {
	ctx     context.Context // of the WebSocket
	request context.Context // may end earlier; then nothing more is sent
	conn    *websocket.Conn
	header  http.Header
	line    []byte         // not sent yet
	parts   io.WriteCloser // the message whose first parts were sent; nil between messages
	sending atomic.Bool
}

const (
	// maxKeptBytes is the largest buffer that is kept for the next line.
	maxKeptBytes = 64 << 10
	// partBytes is the length at which an incomplete line is sent as a fragment of its message.
	partBytes = 128 << 10
)

// Header implements http.ResponseWriter.
func (w *messageWriter) Header() http.Header { return w.header }

// WriteHeader implements http.ResponseWriter.
func (w *messageWriter) WriteHeader(int) {}

// Flush implements http.Flusher. It does nothing: Write sends each complete line.
func (w *messageWriter) Flush() {}

// Write implements http.ResponseWriter.
func (w *messageWriter) Write(b []byte) (int, error) {
	n := len(b)
	for {
		line, rest, complete := bytes.Cut(b, []byte{'\n'})
		w.line = append(w.line, line...)
		if !complete {
			return n, w.sendPart()
		}
		if err := w.flush(); err != nil {
			return n - len(rest), err
		}
		b = rest
	}
}

// sendPart flushes the incomplete line as a WebSocket fragment if at least partBytes are buffered.
func (w *messageWriter) sendPart() (err error) {
	if len(w.line) < partBytes {
		return nil
	}
	if err := w.request.Err(); err != nil {
		return err
	}
	if w.parts == nil {
		w.sending.Store(true)
		if w.parts, err = w.conn.Writer(w.ctx, websocket.MessageText); err != nil {
			return err
		}
	}
	_, err = w.parts.Write(w.line)
	w.line = w.line[:0]
	return err
}

// flush sends the unsent part of the current line. Empty lines are skipped.
func (w *messageWriter) flush() (err error) {
	if w.request.Err() != nil || len(w.line) == 0 && w.parts == nil {
		w.line = nil
		return nil
	}
	w.sending.Store(true)
	if w.parts == nil {
		err = w.conn.Write(w.ctx, websocket.MessageText, w.line)
	} else if _, err = w.parts.Write(w.line); err == nil {
		err = w.parts.Close()
	}
	w.parts = nil
	w.sending.Store(false)
	w.line = w.line[:0]
	if cap(w.line) > maxKeptBytes {
		w.line = nil
	}
	return err
}
