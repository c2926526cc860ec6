package etcdapi

import (
	"context"
	"runtime"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/socket"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// A scan is a potentially long read. Go's scheduler would let each scan run for 10 ms at a time, delaying writes at
// every goroutine handoff. To prevent that, a scan must hold a CPU slot (there is one per processor), and yields after
// each time slice. A scan that is waiting for the disk doesn't block other scans; see [budget.NewProcessors].
const (
	scanSlice = 500 * time.Microsecond
	shortScan = 100 * time.Microsecond // the cost of a scan's first turn; a shorter scan doesn't yield

	recordInterval = 200 * time.Millisecond // how often a running scan is recorded for `muster top`
)

// WaitingForScans describes the queue of long reads (scans) that are waiting for a CPU slot.
func (s *Server) WaitingForScans() fair.Waiting { return s.scans.Waiting() }

// rangeWithin waits for a free scan slot and calls the store's RangeWithin. A small single-key read needs no slot.
func (s *Server) rangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	if len(r.GetRangeEnd()) == 0 && maxBytes <= budget.Small {
		return s.cfg.Store.RangeWithin(ctx, r, maxBytes)
	}
	return inTurn(ctx, func() (*pb.RangeResponse, error) { return s.cfg.Store.RangeWithin(ctx, r, maxBytes) })
}

// inTurn waits until the limit on concurrent long reads allows another, and calls scan. ctx must belong to a [call].
func inTurn[T any](ctx context.Context, scan func() (T, error)) (none T, _ error) {
	c := callOf(ctx)
	if err := c.beginScan(); err != nil {
		return none, err
	}
	defer c.endScan()
	return scan()
}

// pollInTurn returns the next batch of watch events. If the last poll was slow, it first waits for a CPU slot, as other
// long reads do.
func (ws *watchStream) pollInTurn() (b *kv.WatchBatch, more bool, err error) {
	// If the previous read of watch events was slow, wait for a CPU slot first. The read can't be split into time
	// slices, so tell the fair queue to expect it to take as long as the previous one.
	if ws.pollTime > 0 && ws.scan.resumeScan(ws.pollTime) == nil { // after an error, the stream ends
		defer ws.scan.recordScan()
		defer ws.scan.endScan()
	}
	began := time.Now()
	b, more, err = ws.source.PollWithin(ws.memory.fits)
	if ws.pollTime = time.Since(began); !more || ws.pollTime < shortScan {
		ws.pollTime = 0
	}
	return b, more, err
}

// beginScan waits for a CPU slot for a long read. Until endScan, the caller must not wait for memory or for its client.
func (c *call) beginScan() error {
	if !c.server.scans.TryAcquire() {
		return c.nextSlice(c.server.scans.Acquire, shortScan)
	}
	c.sliceStart = time.Now()
	return nil
}

// resumeScan reacquires a CPU slot for a long read that has paused to send a part of its response. cost is how long the
// read expects to hold the slot.
func (c *call) resumeScan(cost time.Duration) error { return c.nextSlice(c.server.scans.Resume, cost) }

// nextSlice waits for a CPU slot using the given function, and records the delay. On success it starts a new time
// slice.
func (c *call) nextSlice(await func(context.Context, fair.Flow, time.Duration) error, cost time.Duration) error {
	began := time.Now()
	err := await(c, c.Flow(), cost)
	if c.Waited += time.Since(began); err == nil {
		c.sliceStart = time.Now()
	}
	return err
}

// Yield implements fair.Handler.
func (c *call) Yield() {
	if c.sliceStart.IsZero() || time.Since(c.sliceStart) < scanSlice {
		return
	}
	c.endSlice()
	_ = c.nextSlice(c.server.scans.Yield, scanSlice) // it fails only if the context has ended, which ends the scan
	if c.readTime+c.Waited >= recordInterval {
		c.recordScan()
	}
}

// endScan releases the CPU slot that the call holds for a long read, if any.
func (c *call) endScan() {
	if !c.sliceStart.IsZero() {
		c.endSlice()
		c.server.scans.Release()
	}
}

func (c *call) endSlice() {
	took := time.Since(c.sliceStart)
	c.readTime, c.sliceStart = c.readTime+took, time.Time{}
	// Yield before releasing the slot, so that newly arrived requests get to run and find it taken. That moves them
	// from Go's run queue into the fair queue.
	switch {
	case took < shortScan:
	case c.server.scans.Full(): // no processor is left to notice new requests and messages
		socket.Yield()
	default:
		runtime.Gosched()
	}
}
