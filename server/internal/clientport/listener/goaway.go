package listener

import (
	"math"
	"sync"
	"sync/atomic"

	"golang.org/x/net/http2"
)

// gRPC can send GOAWAY only to all connections of a server. This file sends it to one connection, by inserting the
// frame between those that gRPC writes.

const frameHeaderBytes = 9 // RFC 9113, section 4.1

// outgoing follows the HTTP/2 frames that are written to a connection.
type outgoing struct {
	wanted atomic.Bool // GoAway was called

	mu        sync.Mutex // held while writing
	header    [frameHeaderBytes]byte
	have      int  // bytes of header that belong to an incomplete frame header
	left      int  // bytes of the current frame's payload that are still to be written
	continues bool // a CONTINUATION frame must come next
	sent      bool // GOAWAY was written
}

// advance records that b was written.
func (o *outgoing) advance(b []byte) {
	for len(b) > 0 {
		if n := min(o.left, len(b)); n > 0 {
			o.left, b = o.left-n, b[n:]
			continue
		}
		n := copy(o.header[o.have:], b)
		if o.have, b = o.have+n, b[n:]; o.have < frameHeaderBytes {
			return
		}
		h := &o.header
		o.have, o.left = 0, int(h[0])<<16|int(h[1])<<8|int(h[2])
		kind := http2.FrameType(h[3])
		o.continues = (kind == http2.FrameHeaders || kind == http2.FrameContinuation) && !http2.Flags(h[4]).Has(http2.FlagHeadersEndHeaders)
	}
}

// writeFrames writes b to an HTTP/2 connection, followed by GOAWAY if that is due.
func (c *conn) writeFrames(o *outgoing, b []byte) (n int, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(b) > 0 {
		n, err = c.write(b)
		o.advance(b[:n])
	}
	if err == nil && o.wanted.Load() && !o.sent && o.have == 0 && o.left == 0 && !o.continues {
		o.sent = true
		// The highest stream ID tells the client that all its calls are served, also those that are on their way.
		err = http2.NewFramer(c.Conn, nil).WriteGoAway(math.MaxInt32, http2.ErrCodeNo, nil)
	}
	return n, err
}

// GoAway asks a gRPC client to send its further calls on a new connection. Calls in flight go on. GoAway doesn't block,
// and has no effect on other connections, or before the client's first call.
func (a localAddr) GoAway() {
	if o := a.conn.outgoing.Load(); o != nil && !o.wanted.Swap(true) {
		go func() { _, _ = a.conn.writeFrames(o, nil) }() // it returns at the latest when the connection is closed
	}
}
