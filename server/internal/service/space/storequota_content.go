package space

import (
	"context"
	"time"
)

// Content has the methods of kv.Journal that let a [StoreQuota] leave compacted history out of the store's size.
type Content interface {
	MinContent() int64
	WasEverOn() bool
	MeasureContent(ctx context.Context) (int64, error)
}

// contentWait limits how long requests wait for a measurement of the store's size, counted from the start of the
// measurement. If measuring takes longer, requests are admitted without its result.
const contentWait = 500 * time.Millisecond

// contentMeasurement is a call of Content.MeasureContent that concurrent requests share.
type contentMeasurement struct {
	deadline time.Time
	done     chan struct{}
	bytes    int64 // valid when done is closed; 0 after an error
}

// contentHasRoom reports whether a write of the given size may fit in the quota, not counting compacted history.
func (q *StoreQuota) contentHasRoom(cost int64) bool {
	return q.measure()+cost < q.limit || q.meter.MinContent()+cost < q.limit && q.awaitContent()+cost < q.limit
}

// awaitContent returns the size of the store without compacted history, or 0 if that is not known in time.
func (q *StoreQuota) awaitContent() int64 {
	m := q.startMeasurement()
	select {
	case <-m.done:
		return m.bytes
	case <-time.After(time.Until(m.deadline)):
		return 0
	}
}

// startMeasurement starts measuring the store's size, excluding compacted history. If a measurement is already running,
// it returns that one.
func (q *StoreQuota) startMeasurement() *contentMeasurement {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.running != nil {
		return q.running
	}
	m := &contentMeasurement{deadline: time.Now().Add(contentWait), done: make(chan struct{})}
	q.running = m
	go func() {
		defer close(m.done)
		m.bytes = q.measureContent(context.Background()) // it ends when the store closes
		q.mu.Lock()
		defer q.mu.Unlock()
		q.running = nil
	}()
	return m
}

// measureContent returns the size of the store without compacted history, and updates the quota's estimate of that
// size. It returns 0 if the store is closed or replaced meanwhile.
func (q *StoreQuota) measureContent(ctx context.Context) int64 {
	defer q.measure()
	bytes, _ := q.meter.MeasureContent(ctx) // a store that can't be read stops the member
	return bytes
}

// isExceeded reports whether the store has reached its quota. Compacted history doesn't count.
func (q *StoreQuota) isExceeded(ctx context.Context) bool {
	if full := q.measure() >= q.limit; !full || q.meter.MinContent() >= q.limit {
		return full
	}
	// Measure again if there was a compaction meanwhile, because an operator may just have made room. Do so only once,
	// so that frequent compactions can't disable the quota.
	return q.measureContent(ctx) >= q.limit && (q.meter.MinContent() >= q.limit || q.measureContent(ctx) >= q.limit)
}
