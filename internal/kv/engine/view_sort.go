package engine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"unsafe"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// sortLikeEtcd sorts list in the order that r requests. It uses the same unstable algorithm as etcd (that of
// sort.Sort), so ties end up in the same order as in etcd.
func sortLikeEtcd[T any](list []T, r *pb.RangeRequest, compare func(a, b T) int) {
	if r.GetSortOrder() == pb.RangeRequest_DESCEND {
		slices.SortFunc(list, func(a, b T) int { return compare(b, a) })
	} else {
		slices.SortFunc(list, compare)
	}
}

// sortKVs sorts kvs in the order that r requests. The input must already be sorted by key.
func sortKVs(kvs []*mvccpb.KeyValue, r *pb.RangeRequest) {
	switch r.GetSortTarget() {
	case pb.RangeRequest_KEY:
		if r.GetSortOrder() == pb.RangeRequest_DESCEND {
			slices.Reverse(kvs)
		}
	case pb.RangeRequest_VERSION:
		sortLikeEtcd(kvs, r, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.Version, b.Version) })
	case pb.RangeRequest_CREATE:
		sortLikeEtcd(kvs, r, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	case pb.RangeRequest_MOD:
		sortLikeEtcd(kvs, r, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.ModRevision, b.ModRevision) })
	case pb.RangeRequest_VALUE:
		sortLikeEtcd(kvs, r, func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Value, b.Value) })
	}
}

// selectsByRank reports whether r is a top-N query: it sorts the whole range by a field other than the value, then
// applies a limit. An example is a request for the oldest key under a lock's prefix.
func selectsByRank(r *pb.RangeRequest) bool {
	return r.GetLimit() > 0 && sortsAll(r) && r.GetSortTarget() != pb.RangeRequest_VALUE
}

// rankedKey represents a key by its position and sort value while a range is sorted.
type rankedKey struct {
	rank     int64 // the number to sort by
	position int64 // how many keys of the range come before this one
}

// collectTop is like collect, for a request with a limit that sorts by key, version or revision. It first determines
// the positions of the wanted keys in the range, and then reads only those keys.
func (v *View) collectTop(ctx context.Context, s keyrange.Span, rev int64, c *collector) (count int64, more bool, err error) {
	r := c.req
	if r.GetSortTarget() == pb.RangeRequest_KEY && !filters(r) {
		return v.collectLast(ctx, s, rev, c)
	}
	top, count, err := v.rank(ctx, s, rev, c)
	if err != nil || v.Memory.Exceeded() {
		return 0, false, err
	}
	// Sort all keys. A heap would need less memory, but would not order equal keys as etcd's unstable sort does.
	sortLikeEtcd(top, r, func(a, b rankedKey) int { return cmp.Compare(a.rank, b.rank) })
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

// rank returns the position and sort value of each key in s that passes the request's filters, and the total number of
// keys in s. If the list itself exceeds the memory limit, rank also adds the largest possible response size to
// v.Memory.Needed, which tells the caller how much memory the whole request needs.
func (v *View) rank(ctx context.Context, s keyrange.Span, rev int64, c *collector) (keys []rankedKey, count int64, err error) {
	var passed, total, largest int64
	err = v.Each(ctx, s, rev, mvcc.KeysOnly, func(found *mvcc.Change) (bool, error) {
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
		if v.Memory.Take(int(unsafe.Sizeof(k))) {
			keys = append(keys, k)
		}
		return true, nil
	})
	if v.Memory.Exceeded() {
		v.Memory.Needed += min(total, largest*min(passed, c.req.GetLimit()))
	}
	return keys, count, err
}

// collectLast is a special case of collect: it reads the last keys of s in descending order. The request must have no
// filters.
func (v *View) collectLast(ctx context.Context, s keyrange.Span, rev int64, c *collector) (count int64, more bool, err error) {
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
