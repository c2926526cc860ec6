package gateway

import (
	"context"
	"errors"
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

var errNoMemory = errors.New("too many large requests are being received")

// largeBody is the body of a request whose messages may be large.
//
// Decoding a megabyte of JSON takes milliseconds and several megabytes of memory, and happens before the request
// reaches any queue of the gRPC server. So a large body is read only after the request has reserved memory, and while
// it holds one of a limited number of CPU slots.
type largeBody struct {
	io.ReadCloser
	request *http.Request
	slots   *budget.Slots
	intake  *budget.Intake
	size    int64                   // assumed for a message of unknown length; 0 if the body can't wait for memory
	stream  bool                    // the body has any number of messages
	cancel  context.CancelCauseFunc // ends the call

	inbound  budget.Inbound // zero until the message has turned out to be large
	received func(int64)    // not nil while memory is reserved and the message is not decoded
	reserved int64          // the length of the message for which it has waited

	read             int64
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
	if b.read += int64(n); b.read > budget.Small && !b.hasSlot && !b.decoded {
		if err := b.awaitTurn(); err != nil {
			return 0, err
		}
		b.hasSlot, b.waited = true, 0
	}
	if b.read > max(b.reserved, budget.Small) && !b.decoded && !b.inbound.Grow(copies*int64(n)) {
		return 0, errNoMemory
	}
	return n, err
}

// awaitTurn reserves memory for the request if it has none yet, and then waits for a CPU slot to decode it.
func (b *largeBody) awaitTurn() (err error) {
	ctx, client := b.request.Context(), budget.HTTPClient(b.request)
	flow := client.Flow("", nil)
	if !b.inbound.Begun() {
		b.inbound.Begin(b.intake, client.Conn, budget.Small) // only the gRPC server refuses requests for their number
		b.reserved = b.size
		if n := b.request.ContentLength; n > 0 && !b.stream {
			b.reserved = min(jsonPerByte*b.size, n)
		}
		if b.reserved > 0 {
			if b.received, err = b.inbound.Reserve(ctx, flow, copies*b.reserved); err != nil {
				return err
			}
		}
	}
	return b.slots.Acquire(ctx, flow, 1)
}

// reserveElements waits for the memory into which a message with n elements is decoded. The messages of streams don't
// wait, because their elements are only numbers.
func (b *largeBody) reserveElements(n int) error {
	if n <= budget.FewElements || b.stream {
		return nil
	}
	ctx, client := b.request.Context(), budget.HTTPClient(b.request)
	flow := client.Flow("", nil)
	if !b.inbound.Begun() {
		b.inbound.Begin(b.intake, client.Conn, copies*b.read)
	}
	if b.hasSlot { // other requests can use it meanwhile
		b.slots.Release()
	}
	err := b.inbound.ReserveElements(ctx, flow, n)
	if err == nil {
		err = b.slots.Acquire(ctx, flow, 1)
	}
	b.hasSlot = err == nil
	return err
}

// endDecoding releases the request's CPU slot. The rest of the body is discarded without being decoded.
func (b *largeBody) endDecoding() {
	if b.hasSlot {
		b.slots.Release()
	}
	if b.received != nil {
		b.received(copies * min(b.read, b.reserved))
	}
	b.hasSlot, b.decoded, b.received = false, true, nil
}

// endMessage is called when a message is decoded. A stream then releases its memory, and begins the next message.
func (b *largeBody) endMessage() {
	if b.endDecoding(); b.stream {
		b.inbound.End()
		b.read, b.reserved, b.decoded = 0, 0, false
	}
}

// end releases the memory and the CPU slot of a finished unary request.
func (b *largeBody) end() {
	b.endDecoding()
	b.inbound.End()
}
