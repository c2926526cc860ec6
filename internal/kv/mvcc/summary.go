package mvcc

import (
	"bytes"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// Summary caches the results of scans, so that later scans need not read the same keys again. It divides the key space
// into ranges called segments. For each segment it may store the number of keys, which makes counting cheap. If nearly
// all keys of a segment are deleted, it also lists the remaining keys, so that a scan can seek straight to them.
//
// Cursors fill the cache, and the writer keeps it up to date with [Summary.Apply]. A Summary starts empty, and its
// memory is bounded. Any goroutine may use it.
type Summary struct {
	limits SummaryLimits

	mu       sync.RWMutex
	segments []segment // sorted; each ends where the next begins, and the first begins at the empty key
	settled  int64     // readers rarely read below this revision any more
	bytes    int       // approximate memory use
	untidy   int       // approximate bytes of segments and listed keys that tidy could remove
}

// SummaryLimits are the limits of a [Summary], the cache of key counts. Tests lower them.
type SummaryLimits struct {
	Bytes   int // memory above which segments are merged
	Segment int // a scan ends a segment after this many keys, including deleted ones
	Least   int // a scan of fewer keys is too cheap to be remembered
	Listed  int // maximum number of listed keys in a segment
	Sparse  int // keys are listed if there are this many deleted keys for each of them
}

// DefaultSummaryLimits returns the production limits for the cache of key counts. They suffice for about five million
// keys; in a larger store, each cached count has to cover more keys. They assume that one seek costs as much as
// stepping over 16 deleted keys.
func DefaultSummaryLimits() SummaryLimits {
	return SummaryLimits{Bytes: 2 << 20, Segment: 256, Least: 32, Listed: 64, Sparse: 16}
}

// segment is a key range for which a [Summary] may cache the number or list of keys. Its byte slices are immutable.
type segment struct {
	from    []byte
	since   int64    // no key was created or deleted after this revision
	count   int64    // number of keys that exist since then, or uncounted
	deleted int64    // estimated number of deleted keys that a scan has to pass
	list    *keyList // nil: the keys are not listed
}

const uncounted = -1

// keyList lists the live keys in a mostly deleted range, so that a scan can seek straight to them. The list is complete
// for all revisions >= floor.
type keyList struct {
	floor int64
	keys  []listedKey // sorted
}

type listedKey struct {
	key     []byte
	deleted int64 // the revision since which the key does not exist; 0: it exists now
}

func (l *keyList) search(key []byte) (int, bool) {
	return slices.BinarySearchFunc(l.keys, key, func(k listedKey, key []byte) int { return bytes.Compare(k.key, key) })
}

// entryBytes is the approximate memory overhead of a segment or list entry in a [Summary], excluding its key.
const entryBytes = 64

// NewSummary returns an empty cache of key counts for a database that has no version above rev.
func NewSummary(rev int64, limits SummaryLimits) *Summary {
	s := &Summary{limits: limits}
	s.Reset(rev)
	return s
}

// Reset drops all cached key counts. The database must have no version above rev.
//
// [Summary.Apply] updates the counts by assuming that a change with Version 1 creates a key. After writing changes for
// which that may be false, call Reset instead.
func (s *Summary) Reset(rev int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.segments, s.bytes, s.untidy = []segment{{since: rev, count: uncounted}}, 0, 0
}

// settleRevisions is the number of revisions for which a deleted key stays in the key lists that a [Summary] caches.
// This keeps the lists usable for readers that are slightly behind the current revision.
const settleRevisions = 32

// Apply updates the cached key counts and key lists. Every change written to the database must be passed to Apply, in
// order, before its revision becomes visible to readers.
func (s *Summary) Apply(changes []Change) {
	if len(changes) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settled = changes[0].Main - settleRevisions
	for i := range changes {
		c := &changes[i]
		if c.Version > 1 {
			continue
		}
		at := s.find(c.Key)
		s.segments[at].since = c.Main
		switch {
		case s.segments[at].count == uncounted:
		case c.Deleted():
			s.remove(at, c.Key, c.Main)
		default:
			s.add(at, c.Key)
		}
		s.tidyIfNeeded()
	}
}

// find returns the index in s.segments of the key range that contains key.
func (s *Summary) find(key []byte) int {
	i, found := slices.BinarySearchFunc(s.segments, key, func(g segment, key []byte) int { return bytes.Compare(g.from, key) })
	if !found {
		i--
	}
	return i
}

// end returns the exclusive end of the key range s.segments[i], or nil for the last range.
func (s *Summary) end(i int) []byte {
	if i+1 == len(s.segments) {
		return nil
	}
	return s.segments[i+1].from
}

// remove updates the cache after a key was deleted at rev from the key range s.segments[i]. The number of keys in
// that range must be known.
func (s *Summary) remove(i int, key []byte, rev int64) {
	g := &s.segments[i]
	g.count--
	g.deleted++
	if g.list != nil {
		at, _ := g.list.search(key)
		g.list.keys[at].deleted = rev
		s.untidy += entryBytes
	}
	g.listIfEmpty()
}

// listIfEmpty caches an empty list of keys for a key range in which no key exists, so that scans can skip the range.
func (g *segment) listIfEmpty() {
	if g.count == 0 && g.list == nil {
		g.list = &keyList{floor: g.since}
	}
}

// add updates the cache after a key was created in the key range s.segments[i]. The number of keys in that range must
// be known.
func (s *Summary) add(i int, key []byte) {
	g := &s.segments[i]
	g.count++
	if g.list == nil {
		return
	}
	at, listed := g.list.search(key)
	if listed {
		g.list.keys[at].deleted = 0
		return
	}
	g.list.keys = slices.Insert(g.list.keys, at, listedKey{key: bytes.Clone(key)})
	s.bytes += entryBytes + len(key)
	if len(g.list.keys) <= s.limits.Listed {
		return
	}
	if g.deleted < g.count*int64(s.limits.Sparse) {
		g.list = nil
		return
	}
	s.halve(i)
}

// halve splits the key range s.segments[i] in two at its middle key. The range must have a cached list of its keys.
func (s *Summary) halve(i int) {
	g := &s.segments[i]
	middle := len(g.list.keys) / 2
	right := segment{since: g.since, deleted: g.deleted / 2, list: &keyList{g.list.floor, slices.Clone(g.list.keys[middle:])}}
	right.from = right.list.keys[0].key
	for _, k := range right.list.keys {
		if k.deleted == 0 {
			right.count++
		}
	}
	g.list.keys = slices.Delete(g.list.keys, middle, len(g.list.keys))
	g.count -= right.count
	g.deleted -= right.deleted
	s.segments = slices.Insert(s.segments, i+1, right)
	s.bytes += entryBytes
}

// next uses the cached key counts to skip up to limit keys of span at revision rev. It returns the next part of span to
// read from the database: a single key, or a range within one segment. ok is false if nothing is left.
func (s *Summary) next(span keyrange.Span, rev, limit int64) (part keyrange.Span, skipped int64, ok bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	first, last := s.find(span.From), len(s.segments)-1
	if span.To != nil {
		last = s.find(span.To)
	}
	for i := first; i <= last; i++ {
		g := &s.segments[i]
		exact := g.count != uncounted && g.since <= rev
		part = keyrange.Span{From: g.from, To: s.end(i)}
		whole := true
		if i == first {
			whole, part.From = bytes.Equal(span.From, g.from), span.From
		}
		if i == last && span.To != nil {
			whole, part.To = false, span.To
		}
		switch {
		case whole && exact && g.count <= limit-skipped:
			skipped += g.count
		case part.Empty():
		case g.list == nil || rev < g.list.floor:
			return part, skipped, true
		default:
			at, _ := g.list.search(part.From)
			for _, k := range g.list.keys[at:] {
				switch {
				case !part.Contains(k.key), k.deleted != 0 && k.deleted <= rev:
				case exact && skipped < limit:
					skipped++
				default:
					return keyrange.Span{From: k.key, Single: true}, skipped, true
				}
			}
		}
	}
	return keyrange.Span{}, skipped, false
}

// tally counts the keys that a cursor has found in one key range, so that a [Summary] can cache the result. The range
// lies within one element of Summary.segments.
type tally struct {
	from    []byte
	count   int64  // existing keys
	deleted int64  // deleted keys
	listed  int64  // number of keys in keys
	keys    []byte // the first existing keys, each after its length as a uvarint
}

// list converts the keys collected in t to a keyList that is valid for revisions >= floor.
func (t *tally) list(floor int64) *keyList {
	l := &keyList{floor: floor}
	for rest := t.keys; len(rest) > 0; {
		length, n := binary.Uvarint(rest)
		end := n + int(length)
		l.keys, rest = append(l.keys, listedKey{key: bytes.Clone(rest[n:end])}), rest[end:]
	}
	return l
}

// sparse reports whether t has so few existing keys that the [Summary] should list them, so that scans can skip the
// deleted ones.
func (l SummaryLimits) sparse(t *tally) bool {
	return t.deleted >= int64(l.Least) && t.deleted >= t.count*int64(l.Sparse) && t.count == t.listed
}

// record caches t, the result of scanning [t.from, end) at revision rev, as a segment, so that later scans can skip
// that range. It doesn't retain its arguments.
func (s *Summary) record(t *tally, end []byte, rev int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := s.find(t.from)
	old, oldEnd := s.segments[i], s.end(i)
	hasLeft, hasRight := !bytes.Equal(t.from, old.from), !bytes.Equal(end, oldEnd)
	switch {
	case old.list != nil, oldEnd != nil && (end == nil || bytes.Compare(end, oldEnd) > 0):
		return // another goroutine has changed the segments
	case (hasLeft || hasRight) && t.count+t.deleted < int64(s.limits.Least):
		return
	case old.since > rev && old.count != uncounted:
		return
	}
	// Give the scanned range its own cache entry, so that writes outside it can't invalidate its count. If a key in the
	// enclosing range was created or deleted after rev, this scan's count may be stale, so leave the count to the next
	// scan.
	found := segment{from: bytes.Clone(t.from), since: old.since, count: uncounted, deleted: t.deleted}
	if old.since <= rev {
		found.count = t.count
		if s.limits.sparse(t) {
			found.list = t.list(old.since)
		}
	}
	rest := segment{since: old.since, count: uncounted, deleted: max(0, old.deleted-t.deleted)}
	if hasLeft && hasRight {
		rest.deleted /= 2 // the two sides share the deleted keys, and a merge adds their estimates
	}
	if old.count != uncounted && (hasLeft != hasRight || old.count == t.count) {
		rest.count = old.count - t.count
	}
	var parts []segment
	if rest.from = old.from; hasLeft {
		parts = append(parts, rest)
	}
	parts = append(parts, found)
	if rest.from = bytes.Clone(end); hasRight {
		parts = append(parts, rest)
	}
	s.bytes -= old.bytes()
	for i := range parts {
		parts[i].listIfEmpty()
		s.bytes += parts[i].bytes()
	}
	s.segments = slices.Replace(s.segments, i, i+1, parts...)
	s.untidy += entryBytes
	s.tidyIfNeeded()
}

// bytes returns the approximate memory use of g.
func (g *segment) bytes() int {
	n := entryBytes + len(g.from)
	if g.list != nil {
		for _, k := range g.list.keys {
			n += entryBytes + len(k.key)
		}
	}
	return n
}

// tidyIfNeeded shrinks the cache by merging neighboring key ranges. That takes a pass over all ranges, so it does
// nothing unless many changes have accumulated or the cache is too large.
func (s *Summary) tidyIfNeeded() {
	if s.untidy < s.limits.Listed*entryBytes+s.bytes/8 && s.bytes <= s.limits.Bytes {
		return
	}
	s.untidy = 0
	tooLarge := s.bytes > s.limits.Bytes
	for i := range s.segments {
		if l := s.segments[i].list; l != nil {
			l.dropDeleted(s.settled)
		}
	}
	s.mergeNeighbors(s.mergeLists)
	// Merge small key ranges first, because large ones would take the longest to scan again.
	for most := int64(s.limits.Segment); tooLarge && s.bytes > s.limits.Bytes/2 && len(s.segments) > 1; most *= 2 {
		s.mergeNeighbors(func(a, b *segment) bool {
			if a.count+a.deleted+b.count+b.deleted > most {
				return false
			}
			a.list = nil
			return true
		})
	}
	if s.bytes > s.limits.Bytes {
		s.segments[0].list = nil // the only segment lists very long keys
		s.bytes = entryBytes
	}
}

// dropDeleted removes from the list the keys that were deleted at or before rev.
func (l *keyList) dropDeleted(rev int64) {
	l.keys = slices.DeleteFunc(l.keys, func(k listedKey) bool {
		if k.deleted == 0 || k.deleted > rev {
			return false
		}
		l.floor = max(l.floor, k.deleted)
		return true
	})
}

// mergeLists appends the cached key list of the range b to that of its neighbor a, and reports whether it did. The
// merged list is valid only for revisions at which both lists are valid. So the lists stay separate if merging would
// make one of them unusable for readers at a recent revision.
func (s *Summary) mergeLists(a, b *segment) bool {
	if a.list == nil || b.list == nil || len(a.list.keys)+len(b.list.keys) > s.limits.Listed/2 {
		return false
	}
	floor := max(a.list.floor, b.list.floor)
	if floor > s.settled && a.list.floor != b.list.floor {
		return false
	}
	a.list.floor, a.list.keys = floor, append(a.list.keys, b.list.keys...)
	return true
}

// mergeNeighbors joins adjacent segments a and b whenever merge(a, b) returns true. Before returning true, the callback
// must set a.list to the key list of the joined segment.
func (s *Summary) mergeNeighbors(merge func(a, b *segment) bool) {
	kept := s.segments[:1]
	for i := 1; i < len(s.segments); i++ {
		a, b := &kept[len(kept)-1], &s.segments[i]
		if !merge(a, b) {
			kept = append(kept, *b)
			continue
		}
		a.since, a.deleted = max(a.since, b.since), a.deleted+b.deleted
		if a.count == uncounted || b.count == uncounted {
			a.count = uncounted
		} else {
			a.count += b.count
		}
		a.listIfEmpty()
	}
	clear(s.segments[len(kept):])
	s.segments, s.bytes = kept, 0
	for i := range kept {
		s.bytes += kept[i].bytes()
	}
}
