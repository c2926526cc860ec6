package fair

import (
	"cmp"
	"slices"
	"time"
)

// Waiting summarizes the queued requests: how many there are, the longest wait, and the heaviest client.
type Waiting struct {
	Requests int
	Longest  time.Duration // how long the oldest has waited
	Stalled  bool          // no request is being served, so no flow is the cause
	// Heaviest identifies the client whose waiting requests cost the most, and the longest key prefix that accounts for
	// two thirds of that cost.
	Heaviest   Flow
	OfHeaviest int // the number of its requests with that prefix
}

// Noticeable reports whether a request has waited so long that operators should be informed.
func (w Waiting) Noticeable() bool { return w.Longest >= 300*time.Millisecond }

// Waiting returns a summary of the queued requests. Its running time is linear in their number.
func (q *Queue[T]) Waiting() Waiting {
	st := Waiting{Requests: q.Len()}
	if st.Requests == 0 {
		return st
	}
	now := time.Now()
	for _, w := range q.All() {
		st.Longest = max(st.Longest, now.Sub(w.Since))
	}
	byCost := func(a, b *group[T]) int { return cmp.Compare(a.cost, b.cost) }
	client := slices.MaxFunc(q.root.order, byCost)
	for g := client; !g.key.leaf; {
		if 3*g.cost >= 2*client.cost {
			st.Heaviest.Prefix, st.OfHeaviest = g.prefix(), g.len
		}
		g = slices.MaxFunc(g.order, byCost)
		st.Heaviest.User, st.Heaviest.Host = g.first.Flow.User, g.first.Flow.Host
	}
	return st
}
