package kv

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"unsafe"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// sortLikeEtcd sorts list in the order of r. It uses the unstable sort.Sort, like etcd, so that
// keys that compare equal have the same order too.
func sortLikeEtcd(list sort.Interface, r *pb.RangeRequest) {
	if r.GetSortOrder() == pb.RangeRequest_DESCEND {
		list = sort.Reverse(list)
	}
	sort.Sort(list)
}

// sortKVs sorts keys, which must be in the order of keys, as r requests.
func sortKVs(kvs []*mvccpb.KeyValue, r *pb.RangeRequest) {
	s := kvSort{kvs: kvs}
	switch r.GetSortTarget() {
	case pb.RangeRequest_KEY:
		if r.GetSortOrder() == pb.RangeRequest_DESCEND {
			slices.Reverse(kvs)
		}
		return
	case pb.RangeRequest_VERSION:
		s.less = func(a, b *mvccpb.KeyValue) bool { return a.Version < b.Version }
	case pb.RangeRequest_CREATE:
		s.less = func(a, b *mvccpb.KeyValue) bool { return a.CreateRevision < b.CreateRevision }
	case pb.RangeRequest_MOD:
		s.less = func(a, b *mvccpb.KeyValue) bool { return a.ModRevision < b.ModRevision }
	case pb.RangeRequest_VALUE:
		s.less = func(a, b *mvccpb.KeyValue) bool { return bytes.Compare(a.Value, b.Value) < 0 }
	default:
		return // Check rejects unknown targets; without it, keep the order of keys
	}
	sortLikeEtcd(s, r)
}

type kvSort struct {
	kvs  []*mvccpb.KeyValue
	less func(a, b *mvccpb.KeyValue) bool
}

func (s kvSort) Len() int           { return len(s.kvs) }
func (s kvSort) Less(i, j int) bool { return s.less(s.kvs[i], s.kvs[j]) }
func (s kvSort) Swap(i, j int)      { s.kvs[i], s.kvs[j] = s.kvs[j], s.kvs[i] }

// selectsByRank reports whether r asks for the first keys in an order that doesn't depend on
// their values, such as the oldest key of a lock.
func selectsByRank(r *pb.RangeRequest) bool {
	return r.GetLimit() > 0 && sortsAll(r) && r.GetSortTarget() != pb.RangeRequest_VALUE
}

// rankedKey stands for a key while keys are sorted.
type rankedKey struct {
	rank     int64 // the number to sort by
	position int64 // how many keys of the range come before this one
}

type byRank []rankedKey

func (s byRank) Len() int           { return len(s) }
func (s byRank) Less(i, j int) bool { return s[i].rank < s[j].rank }
func (s byRank) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }

// collectTop is like collect, for a request for which selectsByRank is true. It first chooses the
// keys by their position in the range, and then reads only those.
func (v *view) collectTop(ctx context.Context, s mvcc.Span, rev int64, c *collector) (count int64, more bool, err error) {
	r := c.req
	if r.GetSortTarget() == pb.RangeRequest_KEY && !filters(r) {
		return v.collectLast(ctx, s, rev, c)
	}
	top, count, err := v.rank(ctx, s, rev, c)
	if err != nil || v.memory.exceeded() {
		return 0, false, err
	}
	// A heap would need less memory. But which of several equal keys comes first depends on all
	// the others.
	sortLikeEtcd(top, r)
	if more = int64(len(top)) > r.GetLimit(); more {
		top = top[:r.GetLimit()]
	}
	for place := range top {
		top[place].rank = int64(place)
	}
	slices.SortFunc(top, func(a, b rankedKey) int { return cmp.Compare(a.position, b.position) })
	keys, position := v.cursor(ctx, s, rev, mvcc.KeysOnly), int64(0)
	for _, k := range top {
		keys.skip(k.position - position)
		if position = k.position + 1; !keys.next() {
			return 0, false, cmp.Or(keys.stored.Err, errKeyVanished)
		}
		if err := c.add(v, &keys.Change); err != nil {
			return 0, false, err
		}
	}
	inOrder := make([]*mvccpb.KeyValue, len(top))
	for i, kv := range c.kvs {
		inOrder[top[i].rank] = kv
	}
	c.kvs = inOrder
	return count, more, nil
}

var errKeyVanished = errors.New("damaged store: two scans of one revision found different keys")

// rank returns the keys of s that pass the filters, and the number of all keys. If the request
// runs out of memory, rank also counts the most that the response may need.
func (v *view) rank(ctx context.Context, s mvcc.Span, rev int64, c *collector) (keys byRank, count int64, err error) {
	var passed, total, largest int64
	err = v.scan(ctx, s, rev, mvcc.KeysOnly, func(found *mvcc.Change) (bool, error) {
		k := rankedKey{rank: count, position: count}
		if count++; !passes(c.req, found) {
			return true, nil
		}
		switch c.req.GetSortTarget() {
		case pb.RangeRequest_VERSION:
			k.rank = found.Version
		case pb.RangeRequest_CREATE:
			k.rank = found.Create
		case pb.RangeRequest_MOD:
			k.rank = found.Main
		default:
		}
		size := int64(c.size(found))
		passed, total, largest = passed+1, total+size, max(largest, size)
		if v.memory.take(int(unsafe.Sizeof(k))) {
			keys = append(keys, k)
		}
		return true, nil
	})
	if v.memory.exceeded() {
		v.memory.needed += min(total, largest*min(passed, c.req.GetLimit()))
	}
	return keys, count, err
}

// collectLast is like collect, for a request without filters for the last keys of s, in
// descending order.
func (v *view) collectLast(ctx context.Context, s mvcc.Span, rev int64, c *collector) (count int64, more bool, err error) {
	if count, err = v.count(ctx, s, rev); err != nil {
		return 0, false, err
	}
	keys := v.cursor(ctx, s, rev, mvcc.KeysOnly)
	for keys.skip(count - c.req.GetLimit()); keys.next(); {
		if err := c.add(v, &keys.Change); err != nil {
			return 0, false, err
		}
	}
	slices.Reverse(c.kvs)
	return count, count > c.req.GetLimit(), keys.stored.Err
}
