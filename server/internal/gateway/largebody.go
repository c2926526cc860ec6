package gateway

import (
	"io"
	"net/http"
	"runtime"
	"time"

	"github.com/musterhq/muster/server/internal/budget"
)

// maxReadWait is the total time for which a request may wait for more of its body before it loses its slot.
const maxReadWait = 20 * time.Millisecond

// largeBody is the body of a unary request that may be large.
//
// Decoding a megabyte of JSON takes milliseconds and several megabytes of memory, and happens before the request
// reaches any queue of the gRPC server. So a large body is read only while the request has a slot.
type largeBody struct {
	io.ReadCloser
	request *http.Request
	slots   *budget.Slots

	read             int
	waited           time.Duration // for the client, since the request got its slot
	hasSlot, decoded bool
}

// Read implements io.Reader.
func (b *largeBody) Read(p []byte) (n int, err error) {
	p = p[:min(len(p), budget.Small)]
	if b.hasSlot {
		runtime.Gosched()
		began, slow := time.Now(), time.AfterFunc(maxReadWait-b.waited, b.slots.Release)
		n, err = b.ReadCloser.Read(p)
		b.hasSlot = slow.Stop()
		b.waited += time.Since(began)
	} else {
		n, err = b.ReadCloser.Read(p)
	}
	if b.read += n; b.read > budget.Small && !b.hasSlot && !b.decoded {
		turn := budget.Turn{Flow: budget.HTTPClient(b.request).Flow("", nil), Cost: 1}
		if err := b.slots.Acquire(b.request.Context(), turn); err != nil {
			return 0, err
		}
		b.hasSlot, b.waited = true, 0
	}
	return n, err
}

// endDecoding frees the slot. The rest of the body needs none, because it is discarded.
func (b *largeBody) endDecoding() {
	if b.hasSlot {
		b.slots.Release()
	}
	b.hasSlot, b.decoded = false, true
}
