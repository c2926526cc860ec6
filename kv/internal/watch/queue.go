package watch

import (
	"sync"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// commitQueue holds committed changes that the hub has not dispatched to watches
// yet.
type commitQueue struct {
	mu         sync.Mutex
	enabled    bool // there is at least one watch
	commits    []*commit
	bytes      int
	revision   int64 // of the store after the last commit
	overflowed bool  // commits were dropped because the queue was full
}

// put queues a copy of the changes of one Apply call, and reports whether there is
// anything to dispatch. current is the store's new revision. If the list is incomplete
// (all == false) or the queue exceeds limit bytes, put empties the queue, and watches
// must read the event log instead.
func (q *commitQueue) put(changes []mvcc.Change, all bool, current int64, limit int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.revision = current
	if !q.enabled || all && len(changes) == 0 {
		return false
	}
	if q.bytes += commitBytes(changes); !all || q.bytes > limit {
		q.commits, q.bytes, q.overflowed = nil, 0, true
	} else {
		q.commits = append(q.commits, newCommit(changes))
	}
	return true
}

// only returns the queue's sole element. It returns nil if the length is not 1 or the queue has overflowed.
func (q *commitQueue) only() *commit {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.commits) != 1 || q.overflowed {
		return nil
	}
	return q.commits[0]
}

// take empties the queue, and returns the queued changes, one element per Apply call, and
// the store's revision. The last result reports whether changes were dropped since the
// previous call.
func (q *commitQueue) take() (commits []*commit, revision int64, overflowed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	commits, revision, overflowed = q.commits, q.revision, q.overflowed
	q.commits, q.bytes, q.overflowed = nil, 0, false
	return commits, revision, overflowed
}

// restart empties the queue and enables or disables it. If it is enabled, it will
// receive all changes after the returned revision.
func (q *commitQueue) restart(enabled bool) (revision int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.enabled = enabled
	q.commits, q.bytes, q.overflowed = nil, 0, false
	return q.revision
}
