package kv

import (
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// MaxTxnOps is the default limit for the number of compares, and of operations in each
// branch, of a transaction. A nested transaction shares the limit with its enclosing
// transactions.
const MaxTxnOps = 128

// Check validates a request for a range, put, delete, transaction or compaction,
// independently of the content of the store. Call it before executing or encoding
// the request. The errors are defined in this package.
func Check(req any) error {
	switch r := req.(type) {
	case *pb.RangeRequest:
		return checkRange(r)
	case *pb.PutRequest:
		return checkPut(r)
	case *pb.DeleteRangeRequest:
		return checkDelete(r)
	case *pb.TxnRequest:
		return CheckTxn(r, MaxTxnOps)
	case *pb.CompactionRequest:
		return nil
	}
	return fmt.Errorf("kv: can't validate a request of type %T", req)
}

// CheckTxn is like [Check] for a transaction, with the limit maxOps instead of
// [MaxTxnOps].
func CheckTxn(r *pb.TxnRequest, maxOps int) error {
	if err := checkTxn(r, maxOps); err != nil {
		return err
	}
	for _, ops := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		if _, _, err := checkWrites(ops); err != nil {
			return err
		}
	}
	return nil
}

func checkRange(r *pb.RangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	_, order := pb.RangeRequest_SortOrder_name[int32(r.GetSortOrder())]
	_, target := pb.RangeRequest_SortTarget_name[int32(r.GetSortTarget())]
	if !order || !target {
		return ErrInvalidSortOption
	}
	return nil
}

func checkPut(r *pb.PutRequest) error {
	switch {
	case len(r.GetKey()) == 0:
		return ErrEmptyKey
	case r.GetIgnoreValue() && len(r.GetValue()) != 0:
		return ErrValueProvided
	case r.GetIgnoreLease() && r.GetLease() != 0:
		return ErrLeaseProvided
	}
	return nil
}

func checkDelete(r *pb.DeleteRangeRequest) error {
	if len(r.GetKey()) == 0 {
		return ErrEmptyKey
	}
	return nil
}

// checkTxn validates the operations of a transaction. Its lists Compare, Success and
// Failure may each have maxOps elements. For a nested transaction, the limit is maxOps
// minus the length of the longest of these lists.
func checkTxn(r *pb.TxnRequest, maxOps int) error {
	widest := max(len(r.GetCompare()), len(r.GetSuccess()), len(r.GetFailure()))
	if widest > maxOps {
		return ErrTooManyOps
	}
	for _, c := range r.GetCompare() {
		if len(c.GetKey()) == 0 {
			return ErrEmptyKey
		}
	}
	for _, ops := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range ops {
			if err := checkOp(op, maxOps-widest); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkOp(op *pb.RequestOp, maxOps int) error {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return checkRange(o.RequestRange)
	case *pb.RequestOp_RequestPut:
		return checkPut(o.RequestPut)
	case *pb.RequestOp_RequestDeleteRange:
		return checkDelete(o.RequestDeleteRange)
	case *pb.RequestOp_RequestTxn:
		return checkTxn(o.RequestTxn, maxOps)
	}
	return ErrKeyNotFound // as in etcd, for an empty operation
}

// checkWrites returns an error if the operations may put a key twice, or both
// delete and put it. Otherwise it returns the keys that they may put and delete.
//
// Two rules look odd, but are etcd's. Puts in a nested transaction are compared
// with the deletes of earlier nested transactions only, not of later ones. And a
// delete of all keys from a key on (range_end "\x00") is treated as an empty range
// that overlaps with nothing.
func checkWrites(ops []*pb.RequestOp) (puts map[string]bool, dels keyrange.Spans, err error) {
	var deleted []keyrange.Span
	for _, op := range ops {
		d := op.GetRequestDeleteRange()
		if span := keyrange.Of(d.GetKey(), d.GetRangeEnd()); d != nil && (span.Single || span.To != nil) {
			deleted = append(deleted, span)
		}
	}
	sets := spanSets{}.with(dels.With(deleted...))
	puts = map[string]bool{}
	conflicts := func(key []byte) bool { return puts[string(key)] || sets.contains(key) }
	for _, op := range ops {
		t := op.GetRequestTxn()
		if t == nil {
			continue
		}
		thenPuts, thenDels, err := checkWrites(t.GetSuccess())
		if err != nil {
			return nil, nil, err
		}
		elsePuts, elseDels, err := checkWrites(t.GetFailure())
		if err != nil {
			return nil, nil, err
		}
		// Both branches may put the same key, because only one of them is executed.
		maps.Copy(thenPuts, elsePuts)
		for key := range thenPuts {
			if conflicts([]byte(key)) {
				return nil, nil, ErrDuplicateKey
			}
		}
		maps.Copy(puts, thenPuts)
		sets = sets.with(thenDels).with(elseDels)
	}
	for _, op := range ops {
		if p := op.GetRequestPut(); p != nil {
			if conflicts(p.GetKey()) {
				return nil, nil, ErrDuplicateKey
			}
			puts[string(p.GetKey())] = true
		}
	}
	if len(sets) == 1 {
		return puts, sets[0], nil
	}
	return puts, dels.With(slices.Concat(sets...)...), nil
}

// spanSets is a union of sets of keys, each less than half as large as the one before. With a single set, a
// transaction with thousands of nested ones would sort all its deletes again for each.
type spanSets []keyrange.Spans

func (s spanSets) with(more keyrange.Spans) spanSets {
	if len(more) == 0 {
		return s
	}
	for ; len(s) > 0 && len(s[len(s)-1]) <= 2*len(more); s = s[:len(s)-1] {
		more = more.With(s[len(s)-1]...)
	}
	return append(s, more)
}

func (s spanSets) contains(key []byte) bool {
	return slices.ContainsFunc(s, func(set keyrange.Spans) bool { return set.Contains(keyrange.Of(key, nil)) })
}
