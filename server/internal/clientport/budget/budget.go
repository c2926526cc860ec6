package budget

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/wording"
)

const (
	// Small is the size in bytes up to which a response need not reserve memory. The limit is 32 KiB because gRPC's own
	// codec takes a buffer of at least 1 MiB for any larger message.
	Small = 32 << 10
	// DefaultLimit is the default size of a [Budget] in bytes, for a process whose memory limit is unknown.
	DefaultLimit = 256 << 20
)

// ErrClosed is returned if a request needs to wait for memory but the budget has been closed.
var ErrClosed = errors.New("the member is stopping")

// ErrTooLarge is returned for a response that needs more than [Budget.MaxResponse] bytes.
var ErrTooLarge = errors.New("the response is too large for this member's memory")

// Budget limits the total memory used by responses. A Budget and its accounts and reservations are safe for concurrent
// use.
type Budget struct {
	// MaxResponse is the most that a unary request may reserve, or 0 for no maximum. It must be
	// set before the first use.
	MaxResponse int64

	limit  int64
	log    *slog.Logger
	closed chan struct{}
	close  func()

	mu                     sync.Mutex // also guards accounts and reservations
	large, medium, watches share
	held                   map[*Reservation]struct{}
	unmeasured             int64 // see StartUnmeasured
	checking               bool  // check is scheduled
	totals                 Totals
	waitsLog, stallsLog    rate.Sometimes
}

// share is a part of the memory budget with its own queue.
type share struct {
	size, used int64
	queue      queue
}

func (s *share) hasRoom(n int64) bool { return s.used+n <= s.size }

// New returns a budget of limit bytes.
func New(limit int64, log *slog.Logger) *Budget {
	b := &Budget{limit: limit, log: log, closed: make(chan struct{}), held: map[*Reservation]struct{}{}}
	b.close = sync.OnceFunc(func() { close(b.closed) })
	b.waitsLog.Interval, b.stallsLog.Interval = logInterval, logInterval
	b.medium.size, b.watches.size = limit/8, limit/8
	b.large.size = limit - b.medium.size - b.watches.size
	return b
}

// Limit returns the size of the budget in bytes.
func (b *Budget) Limit() int64 { return b.limit }

// Close ends all waits with [ErrClosed], now and later. It may be called more than once.
func (b *Budget) Close() { b.close() }

// StartUnmeasured is a fast path that lets a request build its response without sizing it and reserving memory first. n
// is the response's worst-case size in bytes. The call succeeds if free memory covers the worst cases of all such
// requests together. These requests never block others.
//
// On success, the caller must call [Account.Charge] if the response turns out to be large, and then
// [Budget.EndUnmeasured].
func (b *Budget) StartUnmeasured(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.large.used+b.medium.used+b.watches.used+b.unmeasured+n > b.limit {
		return false
	}
	b.unmeasured += n
	return true
}

// EndUnmeasured records that requests allowed by [Budget.StartUnmeasured] have finished. n is the sum of the sizes
// that were passed to StartUnmeasured for them.
func (b *Budget) EndUnmeasured(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unmeasured -= n
}

// Kind says how a request uses memory.
type Kind int

// The kinds of requests.
const (
	Unary Kind = iota // reserves the size of its whole response
	Watch             // reserves each batch of events
	Bulk              // reserves little, but keeps it while it sends a large response in parts
)

// Request describes the request or stream for which an [Account] reserves memory.
type Request struct {
	Client
	Kind   Kind
	User   string // empty without authentication
	Prefix string // of the keys that it reads
}

// Account reserves memory from a [Budget] for one request or stream.
type Account struct {
	budget  *Budget
	request Request

	sending  int           // number of reservations that are being sent
	idle     chan struct{} // closed when sending falls to 0; nil if nobody waits for that
	deadline time.Time     // while sending > 0, the client counts as stalled after this time
}

// Open returns an Account through which the request r reserves memory. It need not be closed.
func (b *Budget) Open(r Request) *Account { return &Account{budget: b, request: r} }

// SetPrefix sets the key prefix that log messages show for the account's request.
func (a *Account) SetPrefix(prefix string) {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	a.request.Prefix = prefix
}

// shareFor returns the share of the memory budget to which a reservation of n bytes belongs.
func (a *Account) shareFor(n int64) *share {
	switch b := a.budget; {
	case n > b.medium.size/4 || a.request.Kind == Bulk:
		return &b.large
	case a.request.Kind == Watch:
		return &b.watches
	default:
		return &b.medium
	}
}

// Reserve blocks until it has reserved n bytes, or returns [ErrClosed], [ErrTooLarge] or ctx's error. It first waits
// for the account's outstanding responses to be sent, so a client that stops reading gets no more memory. The caller
// must release any other reservations on the account beforehand.
func (a *Account) Reserve(ctx context.Context, n int64) (*Reservation, error) {
	if a.exceedsLimit(n) {
		return nil, wording.Errorf("%w: it needs %d bytes, and {--max-response-bytes} is %d", ErrTooLarge, n, a.budget.MaxResponse)
	}
	if idle := a.whenIdle(); idle != nil {
		if err := a.budget.wait(ctx, idle); err != nil {
			return nil, err
		}
	}
	b, own := a.budget, a.shareFor(n)
	r := &Reservation{account: a, bytes: n}
	b.mu.Lock()
	if own.queue.Len() == 0 && b.place(r, own) || b.overtake(r, own) {
		b.mu.Unlock()
		return r, nil
	}
	w := own.queue.add(r)
	b.totals.Waits++
	b.scheduleCheck()
	b.mu.Unlock()

	err := b.wait(ctx, w.admitted)
	b.mu.Lock()
	defer b.mu.Unlock()
	waited := time.Since(w.Since)
	b.totals.Waited += waited
	if req := fair.RequestOf(ctx); req != nil {
		req.Waited += waited
	}
	if err == nil {
		return r, nil
	}
	own.queue.Remove(&w.Waiter)
	r.release() // w may have been admitted meanwhile
	b.admit()   // the next waiter may need less
	return nil, err
}

// exceedsLimit reports whether a response of n bytes is larger than Budget.MaxResponse permits.
func (a *Account) exceedsLimit(n int64) bool {
	return a.request.Kind == Unary && a.budget.MaxResponse > 0 && n > a.budget.MaxResponse
}

// whenIdle returns a channel that is closed once a has no response in flight, or nil if it has none now.
func (a *Account) whenIdle() <-chan struct{} {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	if a.sending > 0 && a.idle == nil {
		a.idle = make(chan struct{})
	}
	return a.idle
}

// wait returns nil when c is closed, or an error if ctx ends or b is closed first.
func (b *Budget) wait(ctx context.Context, c <-chan struct{}) error {
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-b.closed:
		return ErrClosed
	}
}

// TryReserve reserves n bytes without waiting, for a caller that can also work without them. It returns nil if memory
// is scarce. Such optional reservations may fill at most half of their part of the budget, so that they seldom make
// other requests wait.
func (a *Account) TryReserve(n int64) *Reservation {
	b, own := a.budget, a.shareFor(n)
	b.mu.Lock()
	defer b.mu.Unlock()
	if !own.canSpare(n) || a.exceedsLimit(n) {
		return nil
	}
	r := &Reservation{account: a, bytes: n}
	r.hold(own)
	return r
}

func (s *share) canSpare(n int64) bool { return s.queue.Len() == 0 && s.used+n <= s.size/2 }

// Charge reserves n bytes at once, even if they exceed the budget. It is for memory that
// is in use already.
func (a *Account) Charge(n int64) *Reservation {
	a.budget.mu.Lock()
	defer a.budget.mu.Unlock()
	r := &Reservation{account: a, bytes: n}
	r.hold(a.shareFor(n))
	return r
}

// Fit calls build until its result fits into the memory that is reserved for it, and returns the reservation. The
// reservation is nil if the result is small.
//
// build receives the number of bytes allowed, and returns the number that its result needs. If it needs more than
// allowed, it must discard the result.
func Fit(ctx context.Context, open func() *Account, build func(allowed int64) (needed int64, err error)) (*Reservation, error) {
	needed, err := build(Small)
	if err != nil || needed <= Small {
		return nil, err
	}
	a := open()
	// The result may grow during the wait for memory. Double the reservation on each retry, so that a growing result is
	// not queued again forever.
	for allowed := needed + needed/16; ; allowed = max(needed+needed/16, 2*allowed) {
		if most := a.budget.MaxResponse; most > 0 {
			allowed = max(needed, min(allowed, most))
		}
		r, err := a.Reserve(ctx, allowed)
		if err != nil {
			return nil, err
		}
		if needed, err = build(allowed); err == nil && needed <= allowed {
			return r, nil
		}
		r.Release()
		if err != nil {
			return nil, err
		}
	}
}

func (b *Budget) shares() [3]*share { return [...]*share{&b.large, &b.medium, &b.watches} }

// Totals holds the cumulative counters of a memory budget.
type Totals struct {
	Waits   uint64        // reservations that had to wait
	Waited  time.Duration // the sum of the waits that have ended
	Aborted uint64        // connections that were closed because their clients did not read
}

// Stats describe a memory budget.
type Stats struct {
	Limit, Used  int64 // bytes
	fair.Waiting       // without the heaviest flow; see [Budget.Holder]
	Totals
}

// Stats returns the current state of the budget.
func (b *Budget) Stats() Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stats()
}

func (b *Budget) stats() Stats {
	st := Stats{Limit: b.limit, Totals: b.totals}
	for _, s := range b.shares() {
		st.Used += s.used
		w := s.queue.Waiting()
		st.Requests, st.Longest = st.Requests+w.Requests, max(st.Longest, w.Longest)
	}
	return st
}
