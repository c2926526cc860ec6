package mvcc

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv/keyrange"
)

// Cursor iterates over the keys of a span that exist at a revision. It reads one subrange at a time, and uses the
// [Summary], a cache of the results of earlier scans, to avoid reading some of them. It also adds its own results to
// that cache.
type Cursor struct {
	Change       // valid after Next has returned true, until the next call
	Err    error // why Next or Skip stopped early

	ctx   context.Context
	r     *Reader
	it    *pebble.Iterator // opened for the first part
	space byte
	main  int64
	rest  keyrange.Span // what comes after the current part
	last  bool          // nothing comes after the current part
	part  keyrange.Span
	state partState
	found tally // of the current part, since its start or since the last segment was recorded
	steps int   // steps of Pebble's internal iterator before that
	seeks int   // past the older versions of a key
}

// partState is the progress of a [Cursor] within the subrange of keys that it is reading. A cursor divides its key
// range into such parts, and reads one at a time.
type partState int

const (
	partDone  partState = iota // the next part must be chosen
	partNew                    // the iterator has its bounds, but no position
	partAtKey                  // the iterator is at a key that exists
)

// Scan returns a cursor over the keys in s as of revision main, positioned before the first key. s must not be a single
// key, and must not be modified during the scan. A reader has only one cursor, so Scan ends the previous scan.
func (r *Reader) Scan(ctx context.Context, s keyrange.Span, main int64, d Detail) *Cursor {
	c := &r.cursor
	*c = Cursor{ctx: ctx, r: r, it: c.it, space: r.spaceFor(d), main: main, rest: s, last: s.Empty()}
	return c
}

// Next moves to the next key. It returns false at the end of the span, and after an error.
func (c *Cursor) Next() bool {
	for !c.step(false) {
		if _, ok := c.nextPart(0); !ok {
			return false
		}
	}
	c.Change, c.Err = c.r.DecodeWith(c.it, c.r.values.Value)
	return c.Err == nil
}

// Skip moves past the next n keys, and returns how many there were.
func (c *Cursor) Skip(n int64) (skipped int64) {
	for skipped < n {
		if c.step(true) {
			skipped++
			continue
		}
		counted, ok := c.nextPart(n - skipped)
		if skipped += counted; !ok {
			break
		}
	}
	return skipped
}

// nextPart advances to the next part of the key range. It uses the key counts cached in the [Summary] to skip up to
// limit keys without reading them. ok is false at the end of the range.
func (c *Cursor) nextPart(limit int64) (skipped int64, ok bool) {
	if c.last || c.Err != nil {
		return 0, false
	}
	c.part, ok = c.rest, true
	if s := c.r.Summary; s != nil {
		c.part, skipped, ok = s.next(c.rest, c.main, limit)
	}
	if !ok {
		c.last = true
		return skipped, false
	}
	if c.part.Single {
		c.part.To = keyrange.After(c.part.From)
	}
	c.rest.From = c.part.To
	c.last = c.part.To == nil || c.rest.Empty()
	c.r.lower, c.r.upper = appendBounds(c.r.lower[:0], c.r.upper[:0], c.space, c.part)
	if c.it != nil {
		c.it.SetBounds(c.r.lower, c.r.upper) // Pebble copies the bounds
	} else if c.it, c.Err = c.r.DB.NewIter(&pebble.IterOptions{LowerBound: c.r.lower, UpperBound: c.r.upper}); c.Err != nil {
		return skipped, false
	}
	c.state = partNew
	c.startTally(c.part.From)
	return skipped, true
}

// step moves to the next existing key of the current part of the key range, and reports whether there is one.
func (c *Cursor) step(counting bool) bool {
	switch {
	case c.state == partDone:
		return false
	case c.state == partNew:
		c.it.First()
	case c.part.Single:
		c.state = partDone
		return false
	default:
		c.skipKey()
	}
	c.state = partDone
	for c.it.Valid() {
		if c.r.work++; c.r.work >= WorkPerYield && !c.yield() {
			return false
		}
		at, ok := revisionOf(c.it.Key())
		if !ok {
			c.Err = errNoVersion(c.it.Key())
			return false
		}
		if at.Main > c.main {
			c.skipNewer()
			continue
		}
		value := c.it.LazyValue()
		exists := value.Len() > 0
		c.r.work += value.Len() >> 10
		c.tallyKey(exists)
		if exists {
			c.state = partAtKey
			return true
		}
		c.skipKey()
	}
	if c.Err = c.it.Error(); c.Err == nil && c.records() {
		// This subrange has been read to its end. Cache its number of keys if the caller is counting, because the same
		// count is likely to be requested again. If the caller is listing keys, cache the result only if most keys are
		// deleted, so that later scans can skip them.
		if c.tallyPurged(); counting || c.r.Summary.limits.sparse(&c.found) {
			c.r.Summary.record(&c.found, c.part.To, c.main)
		}
	}
	return false
}

// WorkPerYield is how much work a scan does before it lets other requests run. Each key version and each KiB of values
// counts as one unit.
const WorkPerYield = 256

// yield lets the reads of other clients run. It returns false if the context of the scan has ended.
func (c *Cursor) yield() bool {
	c.r.work = 0
	if err := fair.Yield(c.ctx); err != nil {
		c.Err = fmt.Errorf("scan stopped: %w", err)
	}
	return c.Err == nil
}

// skipNewer skips the versions of the current key that are newer than the cursor's revision. Often there is only one,
// such as the tombstone from a large delete that is in progress. So skipNewer first steps once, and seeks only if that
// was not enough.
func (c *Cursor) skipNewer() {
	c.r.seek = AppendSuffix(append(c.r.seek[:0], prefixOf(c.it.Key())...), Revision{Main: c.main, Sub: Newest})
	if c.it.Next() && bytes.Compare(c.it.Key(), c.r.seek) < 0 {
		c.it.SeekGE(c.r.seek)
	}
}

// skipKey skips the remaining versions of the current key. It tries Next before seeking,
// because most keys have few versions.
func (c *Cursor) skipKey() {
	prefix := append(c.r.seek[:0], prefixOf(c.it.Key())...)
	c.r.seek = prefix
	if c.it.Next() && len(c.it.Key()) > len(prefix) && bytes.HasPrefix(c.it.Key(), prefix) {
		c.seeks++
		c.it.NextPrefix()
	}
}

// records reports whether the cursor should count the keys in the subrange that it is reading, and cache the result
// in the [Summary] for later scans.
func (c *Cursor) records() bool { return c.r.Summary != nil && !c.part.Single }

// startTally starts counting at the given key, so that the [Summary] can cache the key count for later scans. The key
// must not be modified until the count ends.
func (c *Cursor) startTally(from []byte) {
	if c.records() {
		c.r.listed = c.r.listed[:0]
		c.found, c.steps = tally{from: from}, c.internalSteps()
	}
}

// tallyKey counts the key at the iterator's position. If the range counted so far is large, or mostly deleted, tallyKey
// first caches that range's count in the [Summary] and starts a new range.
func (c *Cursor) tallyKey(exists bool) {
	if !c.records() {
		return
	}
	t, limits := &c.found, &c.r.Summary.limits
	listable := exists && t.count <= int64(limits.Segment/limits.Sparse)
	if listable {
		c.tallyPurged()
	}
	if t.count+t.deleted >= int64(limits.Segment) || listable && limits.sparse(t) {
		end := bytes.Clone(c.userKey())
		c.r.Summary.record(t, end, c.main)
		c.startTally(end)
		listable = exists
	}
	if !exists {
		t.deleted++
		return
	}
	if t.count++; listable && len(c.r.listed) < maxBuffers {
		key := c.userKey()
		c.r.listed = append(binary.AppendUvarint(c.r.listed, uint64(len(key))), key...)
		t.keys, t.listed = c.r.listed, t.listed+1
	}
}

// tallyPurged adds an estimate of the purged keys to the cursor's count of deleted keys. Pebble's iterator never
// returns purged keys, but spends about four internal steps on each until the tables are compacted. The estimate is
// based on that step count.
func (c *Cursor) tallyPurged() {
	c.found.deleted = max(c.found.deleted, int64(c.internalSteps()-c.steps)/4-c.found.count)
}

func (c *Cursor) internalSteps() int { return c.it.Stats().ForwardStepCount[pebble.InternalIterCall] }

// userKey returns the user key at the iterator's position. It is valid until the cursor moves.
func (c *Cursor) userKey() (key []byte) {
	key, c.r.user, _, _ = SplitVersion(c.it.Key(), c.r.user)
	return key
}
