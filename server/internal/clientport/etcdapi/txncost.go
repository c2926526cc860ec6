package etcdapi

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// Each range of a transaction may cover all keys, so its response and its work can grow with the square of its size.
// This file limits both before the transaction is proposed. The state machine can't refuse it any more: members of
// release 0.6.0 would apply it.

// responseLimit returns the most memory that the response to req may need. A transaction with several ranges always
// has a limit, because it can return each key thousands of times. By default that is half of the member's memory.
func (s *Server) responseLimit(req any) int64 {
	if most := s.cfg.Budget.MaxResponse; most > 0 {
		return most
	}
	returning := 0
	eachOperation(req, func(op any) {
		if prev, ok := op.(interface{ GetPrevKv() bool }); ok && prev.GetPrevKv() {
			returning++
		} else if _, ok := op.(*pb.RangeRequest); ok {
			returning++
		}
	})
	if returning > 1 {
		return txnResponseBytes(s.cfg.Budget.Limit())
	}
	return math.MaxInt64
}

func txnResponseBytes(budgetBytes int64) int64 {
	return max(minTxnResponseBytes, 2*min(budgetBytes, math.MaxInt32))
}

// MaxAppliedResponseBytes returns a bound for [kv.Options.MaxResponseBytes] that no write reaches whose response was
// estimated correctly. The arguments are the size of the [budget.Budget] and its MaxResponse.
func MaxAppliedResponseBytes(budgetBytes, maxResponse int64) int64 {
	if maxResponse <= 0 { // a single range may be as large as a gRPC message
		maxResponse = max(txnResponseBytes(budgetBytes), math.MaxInt32)
	}
	return max(budgetBytes, maxResponse) + budgetBytes/8
}

// responseTooLarge returns the error for a response that needs at least n bytes, which exceeds responseLimit.
func (s *Server) responseTooLarge(n int64) error {
	if most := s.cfg.Budget.MaxResponse; most > 0 {
		return wording.Errorf("%w: it needs at least %d bytes, and {--max-response-bytes} is %d", budget.ErrTooLarge, n, most)
	}
	return wording.Errorf("%w: it needs at least %d bytes, and a transaction may need %d unless {--max-response-bytes} is set",
		budget.ErrTooLarge, n, txnResponseBytes(s.cfg.Budget.Limit()))
}

// fewRanges is the number of ranges up to which a transaction is not checked by checkRevisits.
const fewRanges = 16

// checkRevisits returns an error if t would take long because it visits the same keys many times. Applying such a
// transaction would delay all other writes.
//
// checkRevisits adds up the keys in all ranges of t, and subtracts the number of all keys, so that ranges that don't
// overlap always pass. A transaction that is not proposed needs no check, because it takes turns with other reads.
func (s *Server) checkRevisits(ctx context.Context, t *pb.TxnRequest) error {
	ranges, costly := 0, 0
	eachOperation(t, func(op any) {
		if isRange(op) {
			ranges++
		}
		if isRange(op) || comparesValues(op) {
			costly++
		}
	})
	if ranges <= fewRanges && costly <= fewRanges+kv.MaxTxnOps {
		return nil
	}
	if err := s.readIndex(ctx); err != nil { // the permissions and the keys must be current
		return s.toGRPC(err)
	}
	auth, c, err := s.access(ctx)
	if err != nil {
		return err
	}
	// The order of the operations is ignored: every put counts for every range that covers it.
	puts := earlierPuts{ops: slices.Concat(t.GetSuccess(), t.GetFailure())}
	puts.sort()
	left, countedAll := int64(maxRevisits+len(puts.keys)), false
	eachOperation(t, func(op any) {
		if !isRange(op) && !comparesValues(op) || left < 0 || err != nil {
			return
		}
		key, end := op.(keyRange).GetKey(), op.(keyRange).GetRangeEnd()
		if err = auth.MayRead(c, key, end); err != nil { // a refusal must not tell a stranger how many keys there are
			if err = auth.MayWrite(c, key, end); err != nil {
				return
			}
		}
		var n int64
		n, err = s.visits(ctx, op.(keyRange), ranges <= kv.MaxTxnOps)
		from, to := puts.within(key, end)
		if left -= n + int64(to-from); left < 0 && !countedAll && err == nil {
			n, err = s.visits(ctx, &pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}, false)
			left, countedAll = left+n, true
		}
	})
	if err == nil && left < 0 {
		return status.Errorf(codes.ResourceExhausted, "muster: the ranges and compares of the transaction overlap, and would "+
			"repeat more than %d visits of keys: split the transaction; nothing was changed", maxRevisits)
	}
	return s.toGRPC(err)
}

// isRange reports whether an operation or a compare covers more than one key.
func isRange(op any) bool {
	r, ok := op.(keyRange)
	return ok && len(r.GetRangeEnd()) > 0
}

// comparesValues reports whether an operation or a compare reads values that it may not return.
func comparesValues(op any) bool {
	switch op := op.(type) {
	case *pb.Compare:
		return op.GetTarget() == pb.Compare_VALUE
	case *pb.RangeRequest:
		return op.GetSortTarget() == pb.RangeRequest_VALUE
	}
	return false
}

// These amounts of other work take about as long as the visit of one key.
const (
	bytesPerVisit   = 128 // of values that are compared
	countedPerVisit = 32  // keys that are only counted; the store remembers the counts of long ranges
)

// pastRangeVisits is added for a range at a past revision. Its scan also passes keys that did not exist then, and their
// number is unknown.
const pastRangeVisits = maxRevisits / 1024

// visits returns the cost of an operation or a compare, as a number of visits of stored keys.
//
// Counting a key is cheap unless the key has just been written or deleted. A transaction could repeat that case
// thousands of times, so only one with few ranges may set cheapCounts.
func (s *Server) visits(ctx context.Context, op keyRange, cheapCounts bool) (n int64, err error) {
	r, _ := op.(*pb.RangeRequest)
	all := &pb.RangeRequest{Key: op.GetKey(), RangeEnd: op.GetRangeEnd(), Revision: r.GetRevision()}
	if comparesValues(op) {
		n, err = s.measure(ctx, all)
		n /= bytesPerVisit
	} else {
		all.CountOnly = true
		var resp *pb.RangeResponse
		resp, err = s.rangeWithin(ctx, all, budget.Small)
		n = resp.GetCount()
	}
	filters := r.GetMinModRevision()|r.GetMaxModRevision()|r.GetMinCreateRevision()|r.GetMaxCreateRevision() != 0
	switch {
	case errors.Is(err, kv.ErrCompacted), errors.Is(err, kv.ErrFutureRev): // it fails at once, if its branch is chosen
		return 0, nil
	case r.GetRevision() > 0 && isRange(op):
		return n + pastRangeVisits, err
	case r == nil || !cheapCounts || comparesValues(op):
		return n, err
	case r.GetCountOnly():
		return n / countedPerVisit, err
	case r.GetLimit() > 0 && keyrange.InKeyOrder(r) && !filters:
		return min(n, r.GetLimit()) + n/countedPerVisit, err
	}
	return n, err
}

// earlierPuts sums up the puts of a transaction's branch that precede a range and fall into it. It takes logarithmic time
// for each put and each range. Both branches of a nested transaction count as executed.
type earlierPuts struct {
	ops []*pb.RequestOp // the branch

	added []*pb.PutRequest // not in sums yet
	keys  [][]byte         // of all puts in ops, sorted; nil until a range follows a put
	sums  []putSum         // a Fenwick tree over keys, which begins at index 1

	largest int64 // bytes of a put in sums
}

type putSum struct{ keys, values int64 } // bytes in a response; keys includes the overhead

func (e *earlierPuts) add(p *pb.PutRequest) { e.added = append(e.added, p) }

// sort fills e.keys.
func (e *earlierPuts) sort() {
	eachOperation(&pb.TxnRequest{Success: e.ops}, func(op any) {
		if p, ok := op.(*pb.PutRequest); ok {
			e.keys = append(e.keys, p.GetKey())
		}
	})
	slices.SortFunc(e.keys, bytes.Compare)
}

// within returns the part of e.keys that is in a range of etcd's API.
func (e *earlierPuts) within(key, end []byte) (from, to int) {
	span := keyrange.Of(key, end)
	from, _ = slices.BinarySearchFunc(e.keys, span.From, bytes.Compare)
	n, _ := slices.BinarySearchFunc(e.keys[from:], span, func(key []byte, span keyrange.Span) int {
		if span.Contains(key) {
			return -1
		}
		return 1
	})
	return from, from + n
}

// bytesFor returns the memory that the puts added so far need in the response to r.
func (e *earlierPuts) bytesFor(r *pb.RangeRequest) int64 {
	if r.GetCountOnly() || e.keys == nil && len(e.added) == 0 {
		return 0
	}
	if e.keys == nil {
		e.sort()
		e.sums = make([]putSum, len(e.keys)+1)
	}
	for _, p := range e.added {
		e.largest = max(e.largest, int64(keyrange.KeyBytes+len(p.GetKey())+len(p.GetValue())))
		i, _ := slices.BinarySearchFunc(e.keys, p.GetKey(), bytes.Compare)
		for i++; i < len(e.sums); i += i & -i {
			e.sums[i].keys += int64(keyrange.KeyBytes + len(p.GetKey()))
			e.sums[i].values += int64(len(p.GetValue()))
		}
	}
	e.added = e.added[:0]
	from, to := e.within(r.GetKey(), r.GetRangeEnd())
	withValues := !r.GetKeysOnly() || r.GetSortTarget() == pb.RangeRequest_VALUE
	n := e.sumBefore(to, withValues) - e.sumBefore(from, withValues)
	if limit := r.GetLimit(); limit > 0 && limit < int64(to-from) && keyrange.InKeyOrder(r) {
		return min(n, limit*e.largest)
	}
	return n
}

// sumBefore returns the bytes of the added puts among e.keys[:i].
func (e *earlierPuts) sumBefore(i int, withValues bool) (n int64) {
	for ; i > 0; i -= i & -i {
		if n += e.sums[i].keys; withValues {
			n += e.sums[i].values
		}
	}
	return n
}
