// Package timeline records when a member wrote, committed and applied its recent log
// entries. The server turns these times into the spans of traces. The node only records
// them, so the library does not depend on OpenTelemetry.
//
// As with net/http/httptrace, a caller asks for the details of one request by adding a value to its context.
package timeline

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Timeline holds the times at which one member processed its recent log entries.
// The zero value is ready for use.
type Timeline struct {
	Writes  Steps // writes of the log, including the sync
	Commits Steps // moments at which committed entries were queued for the state machine
	Applies Steps // calls of the state machine
}

// Step is one stage of work, such as writing or applying, that a member did for consecutive log entries.
type Step struct {
	First, Last uint64 // log indexes
	Start, End  time.Time
}

// keptSteps is how many timings are kept for each stage, such as writing or applying. A busy member produces that many
// in several seconds.
const keptSteps = 8192

// Steps holds the most recent timings of one stage, such as writing or applying log entries. Its methods are safe for
// concurrent use.
type Steps struct {
	mu    sync.Mutex
	ring  [keptSteps]Step
	added uint64
}

// Add records when the member did one stage of work, such as writing or applying, for a range of log entries.
func (s *Steps) Add(step Step) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ring[s.added%keptSteps] = step
	s.added++
}

// Find returns the latest timing of this stage for the log entry with the given index. It returns false if the entry
// has not passed the stage yet, or if the timing is no longer kept.
func (s *Steps) Find(index uint64) (Step, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for age := range min(s.added, keptSteps) {
		// Only the newest step that starts at or before index can cover it. Older steps are obsolete, because a log
		// write replaces all entries from its first index onward.
		if step := s.ring[(s.added-1-age)%keptSteps]; step.First <= index {
			return step, index <= step.Last
		}
	}
	return Step{}, false
}

// Request holds tracing details that the node fills in for one proposal or linearizable read. The fields are atomic
// because the node may still set them after the call has timed out.
type Request struct {
	// Index is the index of the log entry that holds the proposed command, or the index
	// that the read had to wait for. It is 0 if there is no such index.
	Index atomic.Uint64
	// Confirmed is when the read got its read index and began to wait for the state
	// machine. It is nil if the read did not wait for the state machine.
	Confirmed atomic.Pointer[time.Time]
}

type requestKey struct{}

// WithRequest returns a context that makes Propose or ReadIndex fill in r. It has no effect unless the node was started
// with a Timeline.
func WithRequest(ctx context.Context, r *Request) context.Context {
	return context.WithValue(ctx, requestKey{}, r)
}

// RequestFrom returns the Request in ctx, or nil.
func RequestFrom(ctx context.Context) *Request {
	r, _ := ctx.Value(requestKey{}).(*Request)
	return r
}
