package mvcc

import (
	"bytes"
	"sync"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// PageCounts caches the number of remaining keys for ranges that clients read in pages at a fixed revision. The
// response for each page must include that number. [Summary], the general cache of key counts, can't provide it if
// keys were created or deleted since that revision, and counting again for each page would take quadratic time.
type PageCounts struct {
	mu    sync.Mutex
	lists [256]pageCount
	next  int // the element to replace next
}

// pageCount is the number of keys in a span at a revision.
type pageCount struct {
	rev   int64
	span  keyrange.Span
	count int64
}

// maxPageCountKeys limits the total length of the two range bounds in a cached count, in bytes.
const maxPageCountKeys = 8 << 10

// find returns the index of the best cached count for s, or -1. Among the counts with the same revision and range end,
// it picks the one with the greatest start key <= s.From.
func (p *PageCounts) find(s keyrange.Span, rev int64) int {
	best := -1
	for i := range p.lists {
		l := &p.lists[i]
		if l.rev == rev && bytes.Equal(l.span.To, s.To) && bytes.Compare(l.span.From, s.From) <= 0 &&
			(best < 0 || bytes.Compare(l.span.From, p.lists[best].span.From) > 0) {
			best = i
		}
	}
	return best
}

// Count returns the number of keys in s at revision rev, calling scan for any part that is not cached. It also caches a
// count for the next page. For that, last must be the current page's final key, and n the number of keys in s before
// that key.
func (p *PageCounts) Count(s keyrange.Span, rev int64, last []byte, n int64, scan func(keyrange.Span) (int64, error)) (int64, error) {
	var known pageCount
	p.mu.Lock()
	at := p.find(s, rev)
	if at >= 0 {
		known = p.lists[at]
	}
	p.mu.Unlock()

	unknown := s
	if at >= 0 {
		unknown = keyrange.Span{From: known.span.From, To: s.From}
	}
	count, err := scan(unknown)
	if at >= 0 {
		count = known.count - count
	}
	if err != nil || len(last)+len(s.To) > maxPageCountKeys {
		return count, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	// Cache the count for the next page. Reuse the cache slot only if it was left by the immediately preceding page. A
	// slot from an earlier page may still be needed by a slower client listing the same range.
	if at < 0 || known.count-count > 1 {
		at, p.next = p.next, (p.next+1)%len(p.lists)
	}
	p.lists[at] = pageCount{rev: rev, span: keyrange.Span{From: bytes.Clone(last), To: bytes.Clone(s.To)}, count: count - n}
	return count, nil
}
