package node

import (
	"math"
	"sync/atomic"
	"time"
)

const (
	// Batches are kept short, because callers and shutdown both wait for the whole batch. A batch is limited to about
	// maxBatchTime, but may always hold minBatch commands.
	maxBatchTime = 500 * time.Millisecond
	minBatch     = 16
)

// batchSize limits how many commands are applied in one batch, based on the duration of the previous batch.
type batchSize struct {
	fixed      time.Duration // an upper bound of the time that every batch needs, as for a sync
	perCommand atomic.Int64  // nanoseconds in the previous batch; any goroutine may read it
	limit      int           // 0 before the first batch
}

// measure records that a batch of at least one command has taken the given time.
func (b *batchSize) measure(commands int, took time.Duration) {
	if commands <= minBatch || took < b.fixed {
		b.fixed = took
	}
	perCommand := max(took/time.Duration(commands), 1)
	b.perCommand.Store(int64(perCommand))
	b.limit = int(min(max(minBatch, (maxBatchTime+b.fixed)/perCommand), math.MaxInt32))
}
