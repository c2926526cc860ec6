package typed

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/musterhq/muster"
)

// Options.MaxKeys is enforced before a command is proposed. A refused command never enters the log, so members with
// other options or another release can't disagree about it.

// needsCurrentKeys reports whether this member must catch up before it submits an idempotency key that it doesn't know.
// Near the limit, another member may just have added that key, or taken the last free place. And a member that lags by
// a whole window may not know of keys with a longer one, which its command would make expire.
func (m *machine[S, C, R]) needsCurrentKeys() bool {
	limit := m.opt.MaxKeys
	return m.keyCount() >= limit-limit/64-64 || time.Since(time.Unix(0, m.time.Load())) > m.opt.KeyWindow
}

// admitKey catches up, and returns ErrTooManyKeys if an idempotency key is new and there is no room for it.
func (r *Replica[S, C, R]) admitKey(ctx context.Context, key keyHash) error {
	if err := r.applyCommitted(ctx); err != nil {
		return err
	}
	m, limit := r.machine, r.machine.opt.MaxKeys
	now, window := unixNano(r.Node().CommandTime(ctx)), m.longestWindow()
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	t := &m.contents.keys
	if _, _, known := t.find(key); known || t.records.len() < limit {
		return nil
	}
	// There is room if the command itself will make the oldest of the last MaxKeys keys expire; see keyTable.expire.
	replicated := max(now, m.time.Load(), t.lastTime)
	maxStep, maxAge := keyAges(window)
	age := t.elapsed + min(uint64(replicated-t.lastTime), maxStep) - t.records.at(t.records.end-uint64(limit)).added
	if age > maxAge {
		return nil
	}
	wait := time.Duration(min(maxAge-age, math.MaxInt64/2)).Truncate(time.Second) + time.Second
	room := fmt.Sprint("in ", wait)
	if isAhead(replicated, now) {
		room = fmt.Sprint(wait, " after a call of Replica.ResetTime, because the replicated time is ahead of the clocks")
	}
	return fmt.Errorf("%w: the command was not applied, because the cluster remembers %d keys and Options.MaxKeys is %d; "+
		"raise that limit, or try again %s", ErrTooManyKeys, t.records.len(), limit, room)
}

func (m *machine[S, C, R]) keyCount() int {
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	return m.contents.keys.records.len()
}

// ageKeys makes idempotency keys expire while no new ones are submitted, until the node stops. Keys age only when a
// command with a key is applied, and only by a limited step. So without ageKeys, a full table would stay full.
func (r *Replica[S, C, R]) ageKeys(node *muster.Node) {
	m, ctx := r.machine, context.Background()
	interval := max(m.opt.KeyWindow/32, 10*time.Millisecond)
	for receive(ctx, node, time.After(interval)) == nil {
		// Leave a table with few keys alone, so that most idle clusters write nothing.
		if m.keyCount() <= m.opt.MaxKeys/16 || r.applyCommitted(ctx) != nil {
			continue
		}
		if e := m.agingEntry(unixNano(node.CommandTime(ctx))); e != nil {
			_ = proposeOnce(ctx, node, e) // after an error, the next round tries again
		}
	}
}

// agingEntry returns a log entry that only ages the idempotency keys, or nil if they have been aged recently.
//
// The entry is a retry of the newest key, so that muster 0.6.0 applies it in the same way. It never reaches the apply
// function: either its key is known, or some key has expired, and then retryAfter refuses it. It has no command, which
// members accept only from a later application version.
func (m *machine[S, C, R]) agingEntry(now int64) *envelope {
	window := m.longestWindow()
	m.keysMu.Lock()
	defer m.keysMu.Unlock()
	t := &m.contents.keys
	if t.records.len() == 0 || now-t.lastTime < int64(window/16) {
		return nil
	}
	e := &envelope{kind: kindKey, program: math.MaxInt32, time: now, retryAfter: 1, key: t.records.at(t.records.end - 1).key}
	e.setKeyWindow(window, window)
	return e
}
