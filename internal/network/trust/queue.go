package trust

import (
	"context"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// Each change replicates the whole trust record, and concurrent changes conflict and must be retried. Since many
// clients may renew their certificates at once, a member batches their edits into a single change.

// maxBatch is the maximum number of edits of the trust record that share one log entry.
const maxBatch = 512

// maxPause is the longest time between two changes of the trust record while edits are queued.
const maxPause = time.Second

// An Edit modifies a trust record and reports whether anything changed. On error it leaves the record unchanged.
type Edit = func(*Record) (changed bool, err error)

type queuedEdit struct {
	ctx  context.Context
	edit Edit
	done chan Result // has room for the result
}

// Result is the outcome of a queued edit of the trust record.
type Result struct {
	Refusal error // the error of the edit
	Err     error // the error of the change
}

// Submit queues an edit of the trust record for [Keyring.RunQueue], and returns a channel for its result. The edit
// may be called several times. It is skipped if ctx has ended, and the channel then gets no result.
func (k *Keyring) Submit(ctx context.Context, edit Edit) <-chan Result {
	q := queuedEdit{ctx, edit, make(chan Result, 1)}
	select {
	case k.queue <- q:
	case <-ctx.Done():
	}
	return q.done
}

// trySubmit queues an edit of the trust record whose result is not needed. It returns false if the queue is full.
func (k *Keyring) trySubmit(edit Edit) bool {
	select {
	case k.queue <- queuedEdit{context.Background(), edit, make(chan Result, 1)}:
		return true
	default:
		return false
	}
}

// RunQueue combines the queued edits of the trust record and passes them to commit, until ctx ends.
func (k *Keyring) RunQueue(ctx context.Context, commit func(Edit) error) {
	for {
		var batch []queuedEdit
		select {
		case q := <-k.queue:
			batch = append(batch, q)
		case <-ctx.Done():
			return
		}
		for len(batch) < maxBatch && len(k.queue) > 0 {
			batch = append(batch, <-k.queue)
		}
		start, refusals := time.Now(), make([]error, len(batch))
		err := commit(func(r *Record) (changed bool, _ error) {
			for i, q := range batch {
				if refusals[i] = q.ctx.Err(); refusals[i] == nil {
					edited, err := q.edit(r)
					changed, refusals[i] = changed || edited, err
				}
			}
			return changed, nil
		})
		// Send the results only after the commit, so that nobody gets a certificate that the cluster has not recorded.
		for i, q := range batch {
			if q.ctx.Err() == nil {
				q.done <- Result{refusals[i], err}
			}
		}
		// Pause so that revocations and other members' changes to the trust record aren't starved by this queue. The
		// pause grows with the time that the last commit took.
		if wait.Sleep(ctx, min(2*time.Since(start), maxPause)) != nil {
			return
		}
	}
}
