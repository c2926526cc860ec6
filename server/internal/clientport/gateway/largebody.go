package gateway

import (
	"io"
	"net/http"
	"runtime"
	"time"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// maxReadWait is the total time that a request may wait for its body before it gives up its CPU slot for decoding.
const maxReadWait = 20 * time.Millisecond

// copies is the approximate ratio of the memory that a request needs to the size of its JSON.
const copies = 3

// largeBody is the body of a unary request that may be large.
//
// Decoding a megabyte of JSON takes milliseconds and several megabytes of memory, and happens before the request
// reaches any queue of the gRPC server. So a large body is read only after the request has reserved memory, and while
// it holds one of a limited number of CPU slots.
type largeBody struct {
	io.ReadCloser
	request *http.Request
	slots   *budget.Slots
	intake  *budget.Intake // nil if the body doesn't wait for memory
	size    int64          // assumed for a body without a Content-Length

	inbound  budget.Inbound // zero until the body has turned out to be large
	received func(int64)    // not nil while memory is reserved and the body is not decoded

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
		if err := b.awaitTurn(); err != nil {
			return 0, err
		}
		b.hasSlot, b.waited = true, 0
	}
	return n, err
}

// awaitTurn reserves memory for the request if it has none yet, and then waits for a CPU slot to decode it.
func (b *largeBody) awaitTurn() (err error) {
	ctx, client := b.request.Context(), budget.HTTPClient(b.request)
	flow := client.Flow("", nil)
	if b.intake != nil && b.inbound == (budget.Inbound{}) {
		b.inbound.Begin(b.intake, client.Conn, budget.Small) // only the gRPC server refuses requests
		if n := b.request.ContentLength; n > 0 {
			b.size = min(jsonPerByte*b.size, n)
		}
		if b.received, err = b.inbound.Reserve(ctx, flow, copies*b.size); err != nil {
			return err
		}
	}
	return b.slots.Acquire(ctx, flow, 1)
}

// endDecoding releases the request's CPU slot. The rest of the body is discarded without being decoded.
func (b *largeBody) endDecoding() {
	if b.hasSlot {
		b.slots.Release()
	}
	if b.received != nil {
		b.received(copies * int64(b.read))
	}
	b.hasSlot, b.decoded, b.received = false, true, nil
}

// end releases the memory and the CPU slot of a finished request.
func (b *largeBody) end() {
	b.endDecoding()
	b.inbound.End()
}
