package watch

import (
	"math"
	"sync"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// commitQueue holds committed changes that the hub has not dispatched to watches
// yet. Changes that don't fit are skipped: the queue notes only which watches select
// them, and these watches read them from the event log. All other watches stay up to date.
type commitQueue struct {
	mu       sync.Mutex
	enabled  bool // there is at least one watch
	commits  []*commit
	bytes    int
	revision int64 // of the store after the last commit

	skipped    map[*watchSet]skippedEvents // for each watched key range
	overflowed bool                        // changes after those in commits were skipped
	unfinished bool                        // changes were skipped that readers can't see yet
}

// skippedEvents holds the revisions of the first skipped put and the first skipped delete in one key range. The zero
// value means that any events may have been skipped.
type skippedEvents struct{ put, del int64 }

// noRevision stands for a kind of event that was not skipped.
const noRevision = math.MaxInt64

// first returns the first skipped revision with an event that w doesn't filter out, or noRevision.
func (s skippedEvents) first(w *watcher) int64 {
	if w.excludes(false) {
		s.put = noRevision
	}
	if w.excludes(true) {
		s.del = noRevision
	}
	return min(s.put, s.del)
}

// put queues a copy of the changes of one Apply call, and reports whether there is
// anything to dispatch. current is the store's new revision. The changes are skipped if
// the queue would exceed limit bytes, or if earlier ones were skipped.
func (q *commitQueue) put(changes []mvcc.Change, current int64, limit int, watches *index) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	skip := q.overflowed || q.unfinished
	q.revision, q.unfinished = current, false
	if !q.enabled || !skip && len(changes) == 0 {
		return false
	}
	if q.bytes += commitBytes(changes); skip || q.bytes > limit {
		q.overflowed = true
		q.skip(changes, watches)
	} else {
		q.commits = append(q.commits, newCommit(changes))
	}
	return true
}

// skip notes which watches select the changes. q.mu must be held.
func (q *commitQueue) skip(changes []mvcc.Change, watches *index) {
	for i := range changes {
		s := skippedEvents{put: changes[i].Main, del: noRevision}
		if changes[i].Deleted() {
			s.put, s.del = s.del, s.put
		}
		watches.forKey(changes[i].Key, func(set *watchSet) { q.note(set, s) })
	}
}

// note records that the watches in set may have skipped the events in s. q.mu must be held.
func (q *commitQueue) note(set *watchSet, s skippedEvents) {
	if q.skipped == nil {
		q.skipped = map[*watchSet]skippedEvents{}
	}
	if old, ok := q.skipped[set]; ok {
		s = skippedEvents{min(s.put, old.put), min(s.del, old.del)}
	}
	q.skipped[set] = s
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

// take empties the queue, and returns the queued changes, one element per Apply call. If later changes were skipped,
// it also returns their watches and the last skipped revision; otherwise through is 0.
func (q *commitQueue) take() (commits []*commit, skipped map[*watchSet]skippedEvents, through int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	commits, q.commits, q.bytes = q.commits, nil, 0
	if q.overflowed && !q.unfinished { // a watch must not look for events before they are visible
		skipped, through = q.skipped, q.revision
		q.skipped, q.overflowed = nil, false
	}
	return commits, skipped, through
}

// restart empties the queue and enables or disables it. If it is enabled, it will
// receive all changes after the returned revision.
func (q *commitQueue) restart(enabled bool) (revision int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.enabled = enabled
	q.commits, q.bytes, q.skipped, q.overflowed = nil, 0, nil, false
	return q.revision
}
