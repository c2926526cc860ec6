package budget

import (
	"io"
	"slices"
	"time"
)

// These constants decide when a client reads its response too slowly. While other requests wait for memory, a client
// must read at minBytesPerSecond. It starts with a grace period of firstCredit, and reading faster extends that
// period up to maxCredit. Pauses must be allowed because socket buffers take megabytes at a time, so even a steady
// reader seems to read in bursts.
const (
	minBytesPerSecond = 32 << 10
	firstCredit       = 3 * time.Second
	maxCredit         = 15 * time.Second
)

// Reservation is memory that one response has reserved from a [Budget].
type Reservation struct {
	account  *Account
	share    *share // nil while it is not held
	bytes    int64
	overtook *waiter     // the first waiter of share when the reservation was made, or nil
	stop     func() bool // not nil while it is being sent; ends the wait for the connection to close
}

// Account returns the account that has made the reservation.
func (r *Reservation) Account() *Account { return r.account }

func (r *Reservation) hold(s *share) {
	r.share, r.overtook = s, nil
	if first := s.queue.first(); first != nil && first.wants != r {
		r.overtook = first
	}
	r.count(r.bytes)
	r.account.budget.held[r] = struct{}{}
}

// count charges n bytes to r's share of the budget, and records them on any waiter that r overtook. n may be negative.
func (r *Reservation) count(n int64) {
	r.share.used += n
	if r.overtook != nil {
		r.overtook.overtaken += n
	}
}

// Release returns the reserved bytes to the budget. It does nothing if r is nil or was released before.
func (r *Reservation) Release() {
	if r == nil {
		return
	}
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	r.release()
	b.admit()
}

func (r *Reservation) release() {
	if r.share == nil {
		return
	}
	r.count(-r.bytes)
	r.share, r.overtook = nil, nil
	delete(r.account.budget.held, r)
	r.stopSending()
}

// StopSending undoes [Reservation.StartSending]. A stream calls it while the server prepares the next message, so that
// the client is not considered stalled.
func (r *Reservation) StopSending() {
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	r.stopSending()
}

func (r *Reservation) stopSending() {
	if r.stop == nil {
		return
	}
	r.stop()
	r.stop = nil
	a := r.account
	if a.sending--; a.sending == 0 && a.idle != nil {
		close(a.idle)
		a.idle = nil
	}
}

// Resize changes the reservation to n bytes at once, even if they exceed the budget.
func (r *Reservation) Resize(n int64) {
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	r.resize(n)
}

// GrowTo is like [Reservation.Resize], but never shrinks the reservation.
func (r *Reservation) GrowTo(n int64) {
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	r.resize(max(n, r.bytes))
}

func (r *Reservation) resize(n int64) {
	b := r.account.budget
	if r.share == nil {
		return
	}
	moves := n > r.bytes && r.share != &b.large && r.account.shareFor(n) == &b.large
	r.count(-r.bytes)
	if r.bytes = n; moves {
		r.hold(&b.large)
	} else {
		r.count(n)
	}
	b.admit()
}

// TryGrow grows the reservation to n bytes unless memory is scarce, as in [Account.TryReserve]. It reports success.
func (r *Reservation) TryGrow(n int64) bool {
	b := r.account.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.share == nil || !r.share.canSpare(n-r.bytes) || r.account.exceedsLimit(n) {
		return false
	}
	r.count(n - r.bytes)
	r.bytes = n
	return true
}

// StartSending records that the response is ready and is only waiting for the client to read it. From now on, the
// caller must report progress with [Reservation.Sent].
//
// Closing the client's connection releases the reservation, because gRPC doesn't free messages queued on a closed
// connection.
func (r *Reservation) StartSending() {
	a := r.account
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	if r.share == nil || r.stop != nil || a.request.Conn == nil {
		return
	}
	if first := time.Now().Add(firstCredit); a.sending == 0 && a.deadline.Before(first) {
		a.deadline = first
	}
	a.sending++
	r.stop = a.request.Conn.AfterClose(r.Release)
}

// Sent records that the client has taken n more bytes of the response.
func (r *Reservation) Sent(n int) {
	a, now := r.account, time.Now()
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	credit := max(a.deadline.Sub(now), 0) + time.Duration(n)*time.Second/minBytesPerSecond
	a.deadline = now.Add(min(credit, maxCredit))
}

// Track returns a writer that writes to w, and reports the bytes written to [Reservation.Sent].
func (r *Reservation) Track(w io.Writer) io.Writer { return trackedWriter{w, r} }

type trackedWriter struct {
	to          io.Writer
	reservation *Reservation
}

// Write implements io.Writer.
func (w trackedWriter) Write(b []byte) (written int, err error) {
	for piece := range slices.Chunk(b, minBytesPerSecond) {
		n, err := w.to.Write(piece)
		if written += n; err != nil {
			return written, err
		}
		w.reservation.Sent(n)
	}
	return written, nil
}

// isStalled reports whether the client has been reading the response too slowly for too long; see minBytesPerSecond.
func (r *Reservation) isStalled(now time.Time) bool {
	return r.stop != nil && now.After(r.account.deadline)
}
