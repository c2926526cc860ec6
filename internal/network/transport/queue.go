package transport

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/network/wire"
)

// queue holds the messages for one peer, oldest first. The peer's lock guards it.
type queue struct {
	items   []queued
	spare   []queued // memory for the next items
	bytes   int
	dropped uint64 // number of batches
}

type queued struct {
	batch *wire.Batch
	size  int // in bytes, an estimate
	at    time.Time
}

// push adds a batch. It returns false if the queue would then exceed the limit in
// bytes. An empty queue accepts a batch of any size.
func (q *queue) push(b *wire.Batch, limit int, now time.Time) bool {
	size := batchSize(b)
	if q.bytes > 0 && q.bytes+size > limit {
		q.dropped++
		return false
	}
	q.items = append(q.items, queued{b, size, now})
	q.bytes += size
	return true
}

// take empties the queue and returns its items.
func (q *queue) take() []queued {
	items := q.items
	if len(items) == 0 {
		return nil
	}
	q.items, q.spare = q.spare[:0], nil
	q.bytes = 0
	return items
}

// reuse keeps the backing array of items for later batches. items must be a result of
// [queue.take].
func (q *queue) reuse(items []queued) {
	if cap(items) <= 4096 {
		clear(items)
		q.spare = items[:0]
	}
}

// expire drops the batches that were queued before the given time, and reports
// whether there were any.
func (q *queue) expire(before time.Time) bool {
	n := 0
	for n < len(q.items) && q.items[n].at.Before(before) {
		q.bytes -= q.items[n].size
		n++
	}
	q.dropped += uint64(n)
	q.items = slices.Delete(q.items, 0, n)
	return n > 0
}

// The functions below return upper limits of encoded sizes. They are faster than
// proto.Size, which visits every field.
const (
	messageOverhead = 128
	entryOverhead   = 32
)

func batchSize(b *wire.Batch) int {
	n := len(b.Rejects) * messageOverhead
	for _, m := range b.Raft {
		n += messageSize(m)
	}
	for i := range b.Forwards {
		n += forwardSize(&b.Forwards[i])
	}
	if b.Stall != nil {
		n += messageOverhead
	}
	return n
}

func messageSize(m *raftpb.Message) int {
	n := messageOverhead + len(m.GetContext())
	for _, e := range m.GetEntries() {
		n += entryOverhead + len(e.GetData())
	}
	if s := m.GetSnapshot(); s != nil {
		n += messageOverhead + len(s.GetData())
	}
	return n
}

func forwardSize(f *wire.Forward) int {
	n := messageOverhead
	for _, c := range f.Cmds {
		n += entryOverhead + len(c)
	}
	return n
}
