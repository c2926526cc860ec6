package budget

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/internal/fair"
)

const (
	// callBytes is the memory that a request in flight needs besides its message, mostly for its goroutine.
	callBytes = 16 << 10
	// ElementBytes is the memory that an element of a request needs, such as an operation of a transaction: in the
	// decoded request, in the state machine's copy of it, and in the response.
	ElementBytes = 512
	// connParts limits one connection to 1/connParts of the memory for receiving large requests.
	connParts = 4
	// maxReceiveTime is the time after which a request that is still being received counts as slow.
	maxReceiveTime = 200 * time.Millisecond
	// A connection is idle if it receives fewer than idleBytes in maxReceiveTime. Pings alone stay below that.
	idleBytes = 4 << 10
)

// Intake limits the memory used by requests in flight. It is safe for concurrent use.
//
// A large request is not read until memory is available, so flow control makes its client wait. Small and unread
// requests use some memory too, and count toward the total. A request is refused only if that total would exhaust the
// member's memory.
type Intake struct {
	largeBytes, maxBytes int64
	large                *Slots              // a slot is one byte
	slow                 *semaphore.Weighted // the bytes of slow requests, which have returned their slots; see also Grow
	decoded              *Slots              // a slot is one byte; see ReserveElements

	mu    sync.Mutex
	total int64
	conns map[Conn]connIntake // those with requests in flight
}

type connIntake struct {
	bytes     int64
	receiving *semaphore.Weighted // nil before the connection's first large request
}

// NewIntake returns an Intake with largeBytes of memory for receiving large requests. The Intake starts to refuse
// requests when the total in flight exceeds maxBytes.
func NewIntake(largeBytes, maxBytes int64) *Intake {
	return &Intake{
		largeBytes: largeBytes, maxBytes: maxBytes, conns: map[Conn]connIntake{},
		large: &Slots{free: largeBytes}, decoded: &Slots{free: largeBytes}, slow: semaphore.NewWeighted(maxBytes / 2),
	}
}

// Inbound records the memory that one request holds in an [Intake]. The zero value holds none.
type Inbound struct {
	intake *Intake
	conn   Conn

	bytes, large, grown, decoded int64
}

// Begin charges a new request's memory to the Intake. bytes is the message's size in memory, not counting reservations
// made with [Inbound.Reserve]. Begin reports whether the request is admitted: once memory runs out, only connections
// with below-average usage get in. The caller must call [Inbound.End] in either case.
func (r *Inbound) Begin(in *Intake, conn Conn, bytes int64) (ok bool) {
	*r = Inbound{intake: in, conn: conn, bytes: callBytes + bytes}
	in.mu.Lock()
	defer in.mu.Unlock()
	c := in.conns[conn]
	ok = in.total+r.bytes <= in.maxBytes || c.bytes == 0 || c.bytes < in.total/int64(len(in.conns))
	in.total, c.bytes = in.total+r.bytes, c.bytes+r.bytes
	in.conns[conn] = c
	return ok
}

// Begun reports whether [Inbound.Begin] has been called, and [Inbound.End] has not.
func (r *Inbound) Begun() bool { return r.intake != nil }

// Reserve waits for n bytes of memory in which to receive a large request, or returns ctx's error. Connections take
// turns, and each connection's requests are served in order. Whether or not the request then arrives, the caller must
// call received with the number of bytes that it actually needs.
func (r *Inbound) Reserve(ctx context.Context, flow fair.Flow, n int64) (received func(n int64), _ error) {
	in, conn, connBytes := r.intake, r.conn, max(r.intake.largeBytes/connParts, 1)
	in.mu.Lock()
	c := in.conns[r.conn]
	if c.receiving == nil {
		c.receiving = semaphore.NewWeighted(connBytes)
		in.conns[r.conn] = c
	}
	in.mu.Unlock()
	// Limit how many bytes of requests are received at once on this connection. A client interleaves the data of
	// concurrent requests. On a slow link, they would all arrive late, and could all time out.
	n, onConn := min(n, in.largeBytes), min(n, connBytes)
	if err := c.receiving.Acquire(ctx, onConn); err != nil {
		return nil, err
	}
	if err := in.large.wait(ctx, newSlotWaiter(flow, n, n), in.large.queue.Add, 0); err != nil {
		c.receiving.Release(onConn)
		return nil, err
	}
	// Move a slow receive to a separate memory pool, so that a slow or vanished client can't block other clients.
	isSlow, arrived := make(chan bool, 1), make(chan struct{})
	timer := time.AfterFunc(maxReceiveTime, func() {
		ok := in.slow.TryAcquire(n)
		if isSlow <- ok; ok {
			in.large.add(n)
		}
		// A proxy such as HAProxy sends nothing more on a connection while one of its requests stays unread. So admit the
		// next request once the connection is idle, or the two requests would deadlock.
		awaitIdle(conn, arrived)
		c.receiving.Release(onConn)
	})
	return func(needed int64) {
		close(arrived)
		quick := timer.Stop()
		if quick {
			c.receiving.Release(onConn)
		}
		if r.large = needed; !quick && <-isSlow {
			in.slow.Release(n)
		} else {
			needed -= n
		}
		in.large.add(-needed)
	}, nil
}

// awaitIdle returns when conn has received hardly anything for maxReceiveTime, or when done is closed.
func awaitIdle(conn Conn, done <-chan struct{}) {
	counter, ok := conn.(interface{ Received() int64 })
	if !ok {
		<-done
		return
	}
	for before := int64(-idleBytes); counter.Received()-before >= idleBytes; {
		before = counter.Received()
		select {
		case <-done:
			return
		case <-time.After(maxReceiveTime):
		}
	}
}

// Grow takes n more bytes for a request that could not reserve its size in advance. It doesn't wait, and reports
// whether the memory was available.
func (r *Inbound) Grow(n int64) bool {
	ok := r.intake.slow.TryAcquire(n)
	if ok {
		r.grown += n
	}
	return ok
}

// FewElements is the number of elements up to which a request need not call [Inbound.ReserveElements].
const FewElements = Small / ElementBytes

// ReserveElements waits for the memory into which a request with n elements is decoded, or returns ctx's error. The
// request may hold a reservation from [Inbound.Reserve], but must not make one afterwards. This order, and separate
// pools, rule out a deadlock.
func (r *Inbound) ReserveElements(ctx context.Context, flow fair.Flow, n int) error {
	pool, bytes := r.intake.decoded, min(int64(n)*ElementBytes, r.intake.largeBytes)
	err := pool.wait(ctx, newSlotWaiter(flow, bytes, bytes), pool.queue.Add, 0)
	if err == nil {
		r.decoded = bytes
	}
	return err
}

// End frees the memory of a request that is finished. It resets r, and does nothing if r is zero.
func (r *Inbound) End() {
	in := r.intake
	if in == nil {
		return
	}
	if r.large > 0 {
		in.large.add(r.large)
	}
	if r.grown > 0 {
		in.slow.Release(r.grown)
	}
	if r.decoded > 0 {
		in.decoded.add(r.decoded)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	c := in.conns[r.conn]
	if in.total, c.bytes = in.total-r.bytes, c.bytes-r.bytes; c.bytes == 0 {
		delete(in.conns, r.conn)
	} else {
		in.conns[r.conn] = c
	}
	*r = Inbound{}
}

// Waiting describes the large requests that wait for memory, except those queued behind their own connection's limit.
func (in *Intake) Waiting() fair.Waiting {
	if w := in.large.Waiting(); w.Requests > 0 {
		return w
	}
	return in.decoded.Waiting()
}

// LargeBytes returns the memory budget for large requests.
func (in *Intake) LargeBytes() int64 { return in.largeBytes }

// Each calls visit for each connection with the bytes that its requests use, excluding large requests' reservations.
func (in *Intake) Each(visit func(conn Conn, bytes int64)) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for conn, c := range in.conns {
		visit(conn, c.bytes)
	}
}
