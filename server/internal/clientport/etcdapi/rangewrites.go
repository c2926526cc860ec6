package etcdapi

import (
	"cmp"
	"hash/maphash"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
)

const (
	// unknownCost is the estimated time to apply a write to a range of keys, until a similar write has been measured.
	// It is high on purpose, so that during an overload only a few such writes enter the Raft log at a time.
	unknownCost = 10 * time.Millisecond
	// maxCost caps the estimated cost of a write, so that one very slow write doesn't impose long waits on similar
	// ones.
	maxCost = 100 * time.Millisecond

	slowWrite      = 100 * time.Millisecond // a write that takes longer to apply is reported
	slowWriteShown = 15 * time.Second       // for this time after its end
)

// RangeWrite describes a write that may visit any number of keys, so that its size says nothing about its cost.
type RangeWrite struct {
	Kind   string // "delete", "transaction" or "lease revocation"
	User   string
	Prefix string // of all keys in its first range
	Lease  int64  // that is revoked
}

// rangeWriteOf returns the RangeWrite for a request. ok is false if the request touches only single keys.
func rangeWriteOf(user string, req any) (w RangeWrite, ok bool) {
	w.User, w.Kind = user, "transaction"
	switch r := req.(type) {
	case *pb.LeaseRevokeRequest:
		w.Kind, w.Lease = "lease revocation", r.GetID()
		return w, true
	case *pb.DeleteRangeRequest:
		w.Kind = "delete"
	case *pb.TxnRequest:
	default:
		return w, false
	}
	eachOperation(req, func(op any) {
		if r, _ := op.(keyRange); !ok && isRange(op) {
			w.Prefix, ok = string(prefixOf(r.GetKey(), r.GetRangeEnd())), true
		}
	})
	return w, ok
}

type keyRange interface {
	GetKey() []byte
	GetRangeEnd() []byte
}

// eachOperation calls visit for each operation and comparison if req is a transaction, and otherwise for req itself.
func eachOperation(req any, visit func(op any)) {
	t, ok := req.(*pb.TxnRequest)
	if !ok {
		visit(req)
		return
	}
	for _, ops := range [...][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		for _, op := range ops {
			eachOperation(requestOf(op), visit)
		}
	}
	for _, c := range t.GetCompare() {
		visit(c)
	}
}

// SlowWrite is a write that takes long to apply.
type SlowWrite struct {
	RangeWrite
	Host  string // empty unless its caller waited at this member
	Began time.Time
	Took  time.Duration // so far
}

// RangeWrites measures how long the store needs for each [RangeWrite]. It estimates the cost of the next ones, and
// reports the slow ones. It is safe for concurrent use.
type RangeWrites struct {
	log   *slog.Logger
	lines rate.Sometimes
	seed  maphash.Seed

	// costs holds estimated apply times, by a hash of request kind, user and key prefix. Collisions only cost accuracy.
	costs [1024]atomic.Int64

	mu            sync.Mutex
	hosts         map[RangeWrite]pendingWrites
	current, slow SlowWrite
}

// pendingWrites tracks identical range writes that clients of this member are waiting for.
type pendingWrites struct {
	host  string // of the first caller
	count int
}

// NewRangeWrites returns an empty RangeWrites. log may be nil.
func NewRangeWrites(log *slog.Logger) *RangeWrites {
	return &RangeWrites{
		log:   cmp.Or(log, slog.New(slog.DiscardHandler)),
		lines: rate.Sometimes{Interval: time.Second},
		seed:  maphash.MakeSeed(),
		hosts: map[RangeWrite]pendingWrites{},
	}
}

// costsOf returns the cost estimates for w's key prefix and for its parent prefix. The parent's estimate is the
// fallback if the prefix has not been measured yet, for example because it belongs to a new lock.
func (r *RangeWrites) costsOf(w RangeWrite) (costs [2]*atomic.Int64) {
	prefix := fair.Prefix([]byte(w.Prefix))
	for i := range costs {
		w.Prefix, w.Lease = w.Prefix[:len(prefix)], 0
		costs[i] = &r.costs[maphash.Comparable(r.seed, w)%uint64(len(r.costs))]
		prefix = fair.Prefix(prefix[:max(len(prefix)-1, 0)])
	}
	return costs
}

// add records that a client on host is waiting for w. It returns a function that gives w's latest cost estimate.
func (r *RangeWrites) add(w RangeWrite, host string) (cost func() time.Duration) {
	costs := r.costsOf(w)
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.hosts[w]
	if p.count++; p.count == 1 {
		p.host = host
	}
	r.hosts[w] = p
	return func() time.Duration {
		return time.Duration(cmp.Or(costs[0].Load(), costs[1].Load(), int64(unknownCost)))
	}
}

// remove records that a client no longer waits for the write w.
func (r *RangeWrites) remove(w RangeWrite) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p := r.hosts[w]; p.count > 1 {
		r.hosts[w] = pendingWrites{p.host, p.count - 1}
	} else {
		delete(r.hosts, w)
	}
}

// OnExecute starts timing req if it is a range write, and returns the function that ends the timing. It is the
// callback for [kv.Options].
func (r *RangeWrites) OnExecute(c kv.Caller, req proto.Message) (done func()) {
	w, ok := rangeWriteOf(c.Name, req)
	if !ok {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current = SlowWrite{RangeWrite: w, Host: r.hosts[w].host, Began: time.Now()}
	return r.executed
}

func (r *RangeWrites) executed() {
	r.mu.Lock()
	w := r.current
	w.Took, r.current = time.Since(w.Began), SlowWrite{}
	took := int64(min(w.Took+1, maxCost)) // 0 would mean that nothing was measured
	for _, cost := range r.costsOf(w.RangeWrite) {
		cost.Store((3*cmp.Or(cost.Load(), took) + took) / 4)
	}
	if w.Took >= slowWrite {
		r.slow = w
	}
	r.mu.Unlock()
	if w.Took >= slowWrite {
		r.lines.Do(func() { r.logSlow(w) })
	}
}

func (r *RangeWrites) logSlow(w SlowWrite) {
	args := []any{"kind", w.Kind, "took", w.Took.Round(time.Millisecond)}
	if w.Lease != 0 {
		args = append(args, "lease", strconv.FormatInt(w.Lease, 16))
	} else {
		args = append(args, "prefix", w.Prefix)
	}
	if w.User != "" {
		args = append(args, "user", w.User)
	}
	if w.Host != "" {
		args = append(args, "host", w.Host)
	} else {
		args = append(args, "hint", "if a client has sent it through another member, that member's log names the host")
	}
	r.log.Warn("a write took long to apply, and has delayed other writes", args...)
}

// timeOf returns how long the store took to apply w, if w was recorded as a slow write starting at or after the given
// time. Otherwise it returns the estimate.
func (r *RangeWrites) timeOf(w RangeWrite, since time.Time, estimate time.Duration) time.Duration {
	if slow, ok := r.Slow(); ok && slow.RangeWrite == w && !slow.Began.Before(since) {
		return slow.Took
	}
	return estimate
}

// Slow returns the slow write that is being applied, or else one that has ended recently.
func (r *RangeWrites) Slow() (w SlowWrite, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w = r.current
	if w.Took = time.Since(w.Began); !w.Began.IsZero() && w.Took >= slowWrite {
		return w, true
	}
	return r.slow, time.Since(r.slow.Began.Add(r.slow.Took)) < slowWriteShown
}
