package access

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/gateway"
)

// minBytesPerSecond is how fast the body of a request must arrive after the first
// [gateway.MessageTimeout].
const minBytesPerSecond = 4 << 10

// BodyDeadline ends requests whose bodies arrive too slowly. Package http bounds the
// time for headers, but can't tell a slow body from a large one. Bodies of streams
// have no deadline: their clients send requests for as long as they like.
type BodyDeadline struct {
	next           http.Handler
	timeout        time.Duration // for any body
	bytesPerSecond int64         // a body gets more time for what has arrived at this speed
}

// NewBodyDeadline wraps next in a handler that limits the time for reading a request body.
func NewBodyDeadline(next http.Handler) *BodyDeadline {
	return &BodyDeadline{next, gateway.MessageTimeout, minBytesPerSecond}
}

// ServeHTTP implements http.Handler.
func (d *BodyDeadline) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Body == nil || r.Body == http.NoBody {
		d.next.ServeHTTP(w, r)
		return
	}
	b := &timedBody{ReadCloser: r.Body, limits: d, conn: http.NewResponseController(w)}
	if gateway.IsStream(r.URL.Path) {
		defer func() { b.start() }() // package http reads some of the rest of the body
		d.next.ServeHTTP(w, r)
		return
	}
	b.start()
	r = r.WithContext(r.Context()) // package http needs the body in its own request
	r.Body = b
	d.next.ServeHTTP(w, r)
}

// timedBody is a request body that must keep arriving: each read sets a new
// deadline. Only one goroutine at a time may read it.
type timedBody struct {
	io.ReadCloser
	limits  *BodyDeadline
	conn    *http.ResponseController
	started time.Time
	read    int64     // bytes
	readAt  time.Time // the end of the last Read, or started
}

func (b *timedBody) start() {
	b.started = time.Now()
	b.readAt = b.started
	b.setDeadline()
}

func (b *timedBody) setDeadline() {
	more := time.Duration(float64(b.read) / float64(b.limits.bytesPerSecond) * float64(time.Second))
	_ = b.conn.SetReadDeadline(b.started.Add(b.limits.timeout + more)) // it fails on connections that have ended
}

// Read implements io.Reader.
func (b *timedBody) Read(p []byte) (int, error) {
	if pause := time.Since(b.readAt); pause > time.Second { // the server has left the body unread
		b.started = b.started.Add(pause)
		b.setDeadline()
	}
	n, err := b.ReadCloser.Read(p)
	b.read, b.readAt = b.read+int64(n), time.Now()
	switch {
	case err == io.EOF:
		// The whole body was read, so set no new deadline. Package http has just cleared the deadline, because it keeps
		// reading from the connection to notice when the client disconnects.
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = fmt.Errorf("the request arrives too slowly: %d bytes of its body in %v", b.read, time.Since(b.started).Round(time.Second))
	default:
		b.setDeadline()
	}
	return n, err
}
