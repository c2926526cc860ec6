package migration

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"slices"
	"sort"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// A watch shows the changes of a revision, but not the request that made them. This file
// builds a transaction that makes the same changes in the same order, within etcd's rules
// (see checkTxn and checkWrites in package kv):
//
//   - The number of operations is limited along each path of nested transactions, but not
//     in total.
//   - A key may be put and then deleted, if the two operations are in separate nested
//     transactions.
//   - A key may be put after a delete that covers it only if the deleted range has no end.
//   - The size of a request is limited, although a small request can delete many keys or
//     keep large values (ignore_value).

func putOp(r *pb.PutRequest) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: r}}
}

func deleteOp(key, end []byte) *pb.RequestOp {
	r := &pb.DeleteRangeRequest{Key: key, RangeEnd: end}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: r}}
}

func txnOp(ops []*pb.RequestOp) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: ops}}}
}

// plainOps returns one transaction operation, a put or a delete, for each key change.
func plainOps(changes []*mvccpb.KeyValue) (ops []*pb.RequestOp) {
	for _, c := range changes {
		if c.Version == 0 {
			ops = append(ops, deleteOp(c.Key, nil))
		} else {
			ops = append(ops, putOp(&pb.PutRequest{Key: c.Key, Value: c.Value, Lease: c.Lease}))
		}
	}
	return ops
}

// nestings yields equivalent arrangements of ops in nested transactions, for the caller to try in order. Later ones are
// larger, but more likely to pass etcd's checks, such as --max-txn-ops.
func nestings(ops []*pb.RequestOp) iter.Seq[[]*pb.RequestOp] {
	return func(yield func([]*pb.RequestOp) bool) {
		if !yield(ops) || len(ops) == 1 {
			return
		}
		for _, width := range []int{64, 32, 8, 3} {
			if len(ops) > width && !yield(nest(ops, width)) || !yield(nest(separate(ops, width), width)) {
				return
			}
		}
	}
}

// nest groups ops in nested transactions until no list is longer than width.
func nest(ops []*pb.RequestOp, width int) []*pb.RequestOp {
	for len(ops) > width {
		var groups []*pb.RequestOp
		for group := range slices.Chunk(ops, width) {
			groups = append(groups, txnOp(group))
		}
		ops = groups
	}
	return ops
}

// separate splits ops into put-only and delete-only transactions, each with at most width operations.
func separate(ops []*pb.RequestOp, width int) (groups []*pb.RequestOp) {
	for len(ops) > 0 {
		n := 1
		for n < min(len(ops), width) && (ops[n].GetRequestPut() == nil) == (ops[0].GetRequestPut() == nil) {
			n++
		}
		groups, ops = append(groups, txnOp(ops[:n])), ops[n:]
	}
	return groups
}

// shortOps returns a compact list of transaction operations that reproduce the changes of one revision. It reads the
// previous revision from etcd.
func shortOps(ctx context.Context, etcd pb.KVClient, changes []*mvccpb.KeyValue) (ops []*pb.RequestOp, err error) {
	s := &shortener{changes: changes, byKey: make([]int, len(changes))}
	s.read = func(r *pb.RangeRequest) (resp *pb.RangeResponse) {
		if r.Revision, r.Serializable = changes[0].ModRevision-1, true; err == nil {
			resp, err = etcd.Range(ctx, r)
		}
		return resp
	}
	for i := range s.byKey {
		s.byKey[i] = i
	}
	slices.SortFunc(s.byKey, func(i, j int) int { return cmp.Or(bytes.Compare(changes[i].Key, changes[j].Key), i-j) })
	for s.done < len(changes) && err == nil {
		end := s.done + sortedDeletes(changes[s.done:])
		if end == s.done {
			ops = append(ops, s.put(changes[s.done]))
			s.done++
		}
		for s.done < end && err == nil {
			op, n := s.delete(changes[s.done:end])
			ops, s.done = append(ops, op), s.done+n
		}
	}
	return ops, err
}

// sortedDeletes returns the length of the longest prefix of changes that consists of
// deletes in ascending key order.
func sortedDeletes(changes []*mvccpb.KeyValue) (n int) {
	for n < len(changes) && changes[n].Version == 0 && (n == 0 || bytes.Compare(changes[n-1].Key, changes[n].Key) < 0) {
		n++
	}
	return n
}

// shortener holds the state of a call of shortOps.
type shortener struct {
	read    func(*pb.RangeRequest) *pb.RangeResponse // returns nil after an error
	changes []*mvccpb.KeyValue
	byKey   []int // indexes of changes, sorted by key
	done    int   // number of changes that the operations so far make
}

// put returns a put operation for c. To keep it small, it omits the value or the lease if unchanged.
func (s *shortener) put(c *mvccpb.KeyValue) *pb.RequestOp {
	r := &pb.PutRequest{Key: c.Key, Value: c.Value, Lease: c.Lease}
	if c.Version == 1 {
		return putOp(r)
	}
	for _, previous := range s.read(&pb.RangeRequest{Key: c.Key}).GetKvs() {
		if len(c.Value) > 0 && bytes.Equal(previous.Value, c.Value) {
			r.Value, r.IgnoreValue = nil, true
		}
		if c.Lease != 0 && previous.Lease == c.Lease {
			r.Lease, r.IgnoreLease = 0, true
		}
	}
	return putOp(r)
}

// delete returns an operation that deletes exactly keys[:n], for the largest possible n.
// keys must be sorted.
func (s *shortener) delete(keys []*mvccpb.KeyValue) (op *pb.RequestOp, n int) {
	// Shorten the start key as far as possible without including more keys. Do this before searching for the end key,
	// because even a read request may be too large if both bounds are long.
	first := keys[0].Key
	from := first[:shortestPrefix(first, func(prefix []byte) bool { return s.deletes(prefix, first, 0) })]
	covers := func(n int) bool { return s.deletes(from, keyrange.After(keys[n-1].Key), n) }
	n = 1
	for 2*n <= len(keys) && covers(2*n) {
		n *= 2
	}
	n += sort.Search(min(n-1, len(keys)-n), func(i int) bool { return !covers(n + i + 1) })
	// An open-ended delete has two advantages: etcd allows later puts within its range, and it needs no long end key.
	// Try one only if either matters, because checking it requires a slow count of the keys in the range.
	_, putLater := s.changesIn(from, keyrange.After(keys[min(n, len(keys)-1)].Key))
	if (putLater || n == len(keys) && len(keys[n-1].Key) > shortKey) && s.deletes(from, allKeys, len(keys)) {
		return deleteOp(from, allKeys), len(keys)
	}
	end := keyrange.After(keys[n-1].Key)
	length := shortestPrefix(end, func(prefix []byte) bool { return s.deletes(from, keyrange.Prefix(prefix).End(), n) })
	if length < len(end) {
		end = keyrange.Prefix(end[:length]).End()
	}
	if n == 1 && len(first) <= len(from)+len(end) {
		return deleteOp(first, nil), 1
	}
	return deleteOp(from, end), n
}

// deletes reports whether a delete of [from, end) can be appended to the transaction: etcd must accept it, and it must
// remove exactly n keys.
func (s *shortener) deletes(from, end []byte, n int) bool {
	added, putLater := s.changesIn(from, end)
	if putLater && !bytes.Equal(end, allKeys) {
		return false
	}
	return s.read(&pb.RangeRequest{Key: from, RangeEnd: end, CountOnly: true}).GetCount() == int64(n-added)
}

// changesIn returns the net number of keys that the operations processed so far add to [from, end). It also reports
// whether a remaining operation of the transaction puts a key in that range.
func (s *shortener) changesIn(from, end []byte) (added int, putLater bool) {
	start, _ := slices.BinarySearchFunc(s.byKey, from, func(i int, key []byte) int { return bytes.Compare(s.changes[i].Key, key) })
	for _, i := range s.byKey[start:] {
		switch c := s.changes[i]; {
		case !bytes.Equal(end, allKeys) && bytes.Compare(c.Key, end) >= 0:
			return added, putLater
		case i >= s.done:
			putLater = putLater || c.Version > 0
		case c.Version == 0:
			added--
		case c.Version == 1:
			added++
		}
	}
	return added, putLater
}

// shortKey is the length above which the bounds of a range delete are shortened. Shortening costs extra reads, so it
// pays off only for long keys.
const shortKey = 16

// shortestPrefix returns the length of the shortest proper prefix of key that satisfies ok,
// or else len(key). If a prefix satisfies ok, longer ones must too. It tries short prefixes
// first, to keep requests small.
func shortestPrefix(key []byte, ok func(prefix []byte) bool) int {
	if len(key) <= shortKey {
		return len(key)
	}
	low, high := 1, shortKey
	for high < len(key) && !ok(key[:high]) {
		low, high = high+1, min(2*high, len(key))
	}
	return low + sort.Search(high-low, func(i int) bool { return ok(key[:low+i]) })
}
