package node

import (
	"math"
	"sync/atomic"
	"time"
)

const (
	// minLimit is the lowest value of applyRate.limit.
	minLimit = 32
	// largeBatch is the number of commands at or above which the fixed time of a batch is ignored.
	largeBatch = 8
	// minBatch is the size below which a batch is never ended early.
	minBatch = 16
)

// applyRate estimates the speed of the state machine. A batch takes a fixed time, as for a sync,
// and a time for each command. Only the time for each command limits the throughput, because
// batches grow under load. The applier calls measure; any goroutine may read the results.
type applyRate struct {
	cost atomic.Int64 // time for one command, in nanoseconds
	// limit is the maximum number of admitted commands that are not applied. It grows with the batches,
	// so that a few cheap commands don't let a large burst of expensive ones into the log.
	limit atomic.Int64

	last batchTime
	// Exponentially weighted sums of the sizes and the durations of all batches.
	recentCommands, recentTime float64
}

// batchTime is the size and the duration of a batch.
type batchTime struct {
	commands int64
	took     time.Duration
}

func (b batchTime) perCommand() time.Duration { return b.took / time.Duration(b.commands) }

// measure updates the estimated speed of the state machine after it has applied a batch of at least one command.
// overloaded says whether proposals were recently refused with ErrOverloaded.
func (r *applyRate) measure(commands int, took time.Duration, overloaded bool) {
	batch := batchTime{int64(commands), took}
	small, large := r.last, batch
	if small.commands > large.commands {
		small, large = large, small
	}
	r.last = batch
	cost := batch.perCommand()
	r.recentCommands, r.recentTime = r.recentCommands*7/8+float64(commands), r.recentTime*7/8+float64(took)
	switch {
	case overloaded: // commands may differ widely in cost, so use the average of many batches
		cost = time.Duration(r.recentTime / r.recentCommands)
	case large.commands >= 2*small.commands: // subtracting one batch from the other cancels the fixed time
		difference := batchTime{large.commands - small.commands, max(0, large.took-small.took)}
		cost = min(large.perCommand(), difference.perCommand())
	case commands < largeBatch: // a single slow command, or a slow sync, must cause no refusals
		cost = min(cost, r.timeFor(1))
	}
	r.cost.Store(int64(cost))

	growth := int64(4)
	if took < shortBacklog {
		growth = 16
	}
	limit := max(minLimit, growth*batch.commands)
	// Two small batches say little about the cost of a burst, so they reset the limit.
	if large.commands >= largeBatch {
		limit = max(limit, r.limit.Load()*31/32)
	}
	r.limit.Store(limit)
}

// timeFor returns how long the state machine needs for a number of commands.
func (r *applyRate) timeFor(commands int64) time.Duration {
	return time.Duration(commands * r.cost.Load())
}

// batchLimit returns the number of commands after which a batch ends. A caller gets its result only
// at the end of a batch, and a closing node waits for it.
func (r *applyRate) batchLimit() int {
	return int(min(max(minBatch, int64(maxBacklog/2)/max(1, r.cost.Load())), math.MaxInt32))
}
