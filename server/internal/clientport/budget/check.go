package budget

import (
	"cmp"
	"maps"
	"net"
	"slices"
	"time"
)

const (
	checkInterval = 100 * time.Millisecond // while requests wait
	logInterval   = 10 * time.Second       // minimum between two lines of one kind
)

func (b *Budget) scheduleCheck() {
	if !b.checking {
		b.checking = true
		time.AfterFunc(checkInterval, b.check)
	}
}

// check runs periodically while requests wait for memory. It disconnects stalled clients that hold that memory, and
// logs the waits.
func (b *Budget) check() {
	b.mu.Lock()
	now, st := time.Now(), b.stats()
	if b.checking = false; st.Requests == 0 {
		b.mu.Unlock()
		return
	}
	b.scheduleCheck()
	var waits, stalls []any // attributes of lines for the log
	if st.Noticeable() {
		b.waitsLog.Do(func() {
			waits = append(b.largestHolder().attrs(), "waiting", st.Requests, "longest", st.Longest.Round(time.Millisecond), "limit", b.limit)
		})
	}
	stalled := b.takeStalled(now)
	if len(stalled) > 0 {
		b.stallsLog.Do(func() { stalls = append(largest(stalled).attrs(), "closed_so_far", b.totals.Aborted) })
	}
	b.mu.Unlock()

	for conn := range stalled {
		conn.Abort()
	}
	if waits != nil {
		b.log.Warn("requests wait for memory for their responses; this client holds the most", waits...)
	}
	if stalls != nil {
		b.log.Warn("closed the connection of a client that did not read its responses while others waited", stalls...)
	}
}

// takeStalled takes memory back from stalled clients if other requests need it, and returns those clients' connections.
// The caller must close them: that is the only way to make gRPC drop a queued message. Call takeStalled only while a
// request is waiting.
func (b *Budget) takeStalled(now time.Time) map[Conn]*usage {
	stalled := map[Conn]*usage{}
	for r := range b.held {
		if r.isStalled(now) && (r.share == &b.large || r.share.queue.Len() > 0) { // any waiter could use the large share
			add(stalled, r.account.request.Conn, r)
			r.release()
		}
	}
	b.totals.Aborted += uint64(len(stalled))
	b.admit()
	return stalled
}

// Holder identifies the client that holds the largest share of the memory that requests are waiting for. It returns the
// client's address, or "" for an in-process client, and the number of bytes held.
func (b *Budget) Holder() (addr string, bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := b.largestHolder()
	return u.Addr, u.bytes
}

// Each calls visit with the request and the size of each reservation.
func (b *Budget) Each(visit func(r Request, bytes int64)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range b.held {
		visit(r.account.request, r.bytes)
	}
}

// largestHolder returns the user, host and key prefix that hold the most memory. It counts only reservations that block
// a waiting request.
func (b *Budget) largestHolder() *usage {
	all := map[[3]string]*usage{}
	for r := range b.held {
		first := r.share.queue.first()
		if first == nil || r.overtook == first && r.share.waitsForEarlier(first) {
			continue // releasing r would admit no waiter
		}
		req := r.account.request
		host, _, _ := net.SplitHostPort(req.Addr) // empty for a Unix socket
		add(all, [3]string{req.User, host, req.Prefix}, r)
	}
	if len(all) == 0 {
		return &usage{}
	}
	return largest(all)
}

// usage is the total memory of a group of reservations, with one of their requests as an example.
type usage struct {
	Request
	responses int
	bytes     int64
}

func add[K comparable](sums map[K]*usage, key K, r *Reservation) {
	if sums[key] == nil {
		sums[key] = &usage{Request: r.account.request}
	}
	sums[key].responses++
	sums[key].bytes += r.bytes
}

func largest[K comparable](sums map[K]*usage) *usage {
	return slices.MaxFunc(slices.Collect(maps.Values(sums)), func(a, b *usage) int { return cmp.Compare(a.bytes, b.bytes) })
}

// attrs returns log attributes that describe u. Text that a client supplied appears only in attribute values, which
// the log's handler quotes.
func (u *usage) attrs() []any {
	return []any{"user", u.User, "addr", u.Addr, "prefix", u.Prefix, "responses", u.responses, "bytes", u.bytes}
}
