package kv

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"
	"sort"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// checkRevision validates the revision of a range inside a transaction, before any
// operation is executed. As in etcd, a negative revision is treated as a past revision
// here, although outside a transaction it means the current revision.
func (v *view) checkRevision(r *pb.RangeRequest) error {
	switch rev := r.GetRevision(); {
	case rev == 0:
		return nil
	case rev > v.rev:
		return ErrFutureRev
	case rev < v.compacted:
		return ErrCompacted
	}
	return nil
}

// readRevision returns the revision at which to read: rev, or the current revision if rev
// is not positive. It returns an error if that revision is in the future or compacted.
func readRevision(rev, current, compacted int64) (int64, error) {
	if rev <= 0 {
		rev = current
	}
	switch {
	case rev > current:
		return 0, ErrFutureRev
	case rev < compacted:
		return 0, ErrCompacted
	}
	return rev, nil
}

// rangeKeys executes a range request like etcd 3.7, including these details:
//
//   - Count is the number of keys in the span, regardless of limit and filters.
//   - With a sort target but no sort order, the limit is applied before sorting. With
//     a sort order it is applied after sorting.
//   - keys_only omits the leases together with the values, unless the request sorts
//     by value.
func (v *view) rangeKeys(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	rev, err := readRevision(r.GetRevision(), v.rev, v.compacted)
	if err != nil {
		return nil, err
	}
	reply := &struct {
		pb.RangeResponse
		header pb.ResponseHeader
	}{}
	resp := &reply.RangeResponse
	resp.Header, reply.header.Revision = &reply.header, v.rev
	c := collector{ctx: ctx, req: r, max: fetchLimit(r), budget: v.replyBudget(r), memory: &v.memory}
	if err := v.scan(mvcc.SpanOf(r.GetKey(), r.GetRangeEnd()), rev, c.visit); err != nil {
		return nil, err
	}
	resp.Count = c.count
	sortKVs(c.kvs, r)
	if limit := r.GetLimit(); limit > 0 && int64(len(c.kvs)) > limit {
		c.kvs = c.kvs[:limit]
		resp.More = true
	}
	if r.GetKeysOnly() {
		for _, kv := range c.kvs {
			kv.Value = nil
		}
	}
	resp.Kvs = c.kvs
	return resp, nil
}

// fetchLimit returns how many keys to read: one more than the limit, to find out
// whether there are more, or 0 for all keys.
func fetchLimit(r *pb.RangeRequest) int64 {
	limit := r.GetLimit()
	if !inKeyOrder(r.GetSortTarget(), r.GetSortOrder()) || filters(r) || limit <= 0 {
		return 0
	}
	if limit < math.MaxInt64 {
		limit++
	}
	return limit
}

func inKeyOrder(target pb.RangeRequest_SortTarget, order pb.RangeRequest_SortOrder) bool {
	return order == pb.RangeRequest_NONE ||
		target == pb.RangeRequest_KEY && order == pb.RangeRequest_ASCEND
}

func filters(r *pb.RangeRequest) bool {
	return r.GetMinModRevision() != 0 || r.GetMaxModRevision() != 0 ||
		r.GetMinCreateRevision() != 0 || r.GetMaxCreateRevision() != 0
}

func passes(r *pb.RangeRequest, c *mvcc.Change) bool {
	return (r.GetMaxModRevision() == 0 || c.Main <= r.GetMaxModRevision()) &&
		(r.GetMinModRevision() == 0 || c.Main >= r.GetMinModRevision()) &&
		(r.GetMaxCreateRevision() == 0 || c.Create <= r.GetMaxCreateRevision()) &&
		(r.GetMinCreateRevision() == 0 || c.Create >= r.GetMinCreateRevision())
}

// collector collects the keys of one range request.
type collector struct {
	ctx   context.Context
	req   *pb.RangeRequest
	max   int64 // maximum length of kvs; 0: unlimited
	count int64 // keys seen
	kvs   []*mvccpb.KeyValue
	slab  []mvccpb.KeyValue
	bytes arena

	memory *allowance
	found  int64  // keys that belong in kvs
	budget *int64 // bytes of keys and values that still fit into the reply; nil: unlimited
}

func (c *collector) visit(found mvcc.Change) (bool, error) {
	if c.count%1024 == 1023 {
		if err := c.ctx.Err(); err != nil {
			return false, fmt.Errorf("range stopped after %d keys: %w", c.count, err)
		}
	}
	c.count++
	if c.req.GetCountOnly() || c.max > 0 && c.found >= c.max || !passes(c.req, &found) {
		return true, nil
	}
	if c.budget != nil {
		if *c.budget -= int64(len(found.Key) + len(found.Value)); *c.budget < 0 {
			return false, ErrAnswerTooLarge
		}
	}
	c.found++
	size := kvMemory + len(found.Key)
	if !c.req.GetKeysOnly() || c.req.GetSortTarget() == pb.RangeRequest_VALUE {
		size += len(found.Value)
	}
	if c.memory.take(size) {
		c.keep(&found)
	}
	return true, nil
}

// keep appends a copy of found to kvs. It avoids allocations for a single key, which
// is the most common case, and for short lists.
func (c *collector) keep(found *mvcc.Change) {
	value := found.Value
	valued := !c.req.GetKeysOnly() || c.req.GetSortTarget() == pb.RangeRequest_VALUE
	if !valued {
		value = nil
	}
	var kv *mvccpb.KeyValue
	clone := c.bytes.clone
	if len(c.kvs) == 0 {
		one := &struct {
			mvccpb.KeyValue
			list [1]*mvccpb.KeyValue
		}{}
		kv, c.kvs = &one.KeyValue, one.list[:0]
		exact := arena{make([]byte, 0, len(found.Key)+len(value))}
		clone = exact.clone
	} else {
		if len(c.slab) == 0 {
			n := min(256, max(15, 2*len(c.kvs)))
			c.slab, c.kvs = make([]mvccpb.KeyValue, n), slices.Grow(c.kvs, n)
		}
		kv, c.slab = &c.slab[0], c.slab[1:]
	}
	kv.Key = clone(found.Key)
	kv.CreateRevision, kv.ModRevision, kv.Version = found.Create, found.Main, found.Version
	if valued {
		kv.Lease, kv.Value = found.Lease, clone(value)
	}
	c.kvs = append(c.kvs, kv)
}

// sortKVs uses the unstable sort.Sort, like etcd, so that keys that compare equal
// have the same order too.
func sortKVs(kvs []*mvccpb.KeyValue, r *pb.RangeRequest) {
	target, order := r.GetSortTarget(), r.GetSortOrder()
	if target != pb.RangeRequest_KEY && order == pb.RangeRequest_NONE {
		order = pb.RangeRequest_ASCEND
	}
	if inKeyOrder(target, order) {
		return
	}
	s := kvSort{kvs: kvs}
	switch target {
	case pb.RangeRequest_KEY:
		s.less = func(a, b *mvccpb.KeyValue) bool { return bytes.Compare(a.Key, b.Key) < 0 }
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
	if order == pb.RangeRequest_DESCEND {
		sort.Sort(sort.Reverse(s))
		return
	}
	sort.Sort(s)
}

type kvSort struct {
	kvs  []*mvccpb.KeyValue
	less func(a, b *mvccpb.KeyValue) bool
}

func (s kvSort) Len() int           { return len(s.kvs) }
func (s kvSort) Less(i, j int) bool { return s.less(s.kvs[i], s.kvs[j]) }
func (s kvSort) Swap(i, j int)      { s.kvs[i], s.kvs[j] = s.kvs[j], s.kvs[i] }

// maxReplyBytes is the maximum size of a gRPC message. A range request fails as
// soon as its keys and values exceed it, before all of them are in memory.
const maxReplyBytes = math.MaxInt32

// replyBudget returns a counter of the bytes that still fit into the reply. All ranges of
// a transaction share the counter. The result is nil, meaning no limit, if the reply
// omits some of the data read, as with keys_only. It is also nil while a log entry is
// applied: only the member that serves the client executes the ranges, so a limit would
// fail the entry on that member alone.
func (v *view) replyBudget(r *pb.RangeRequest) *int64 {
	if v.uncommitted != nil || r.GetKeysOnly() || r.GetLimit() > 0 && fetchLimit(r) == 0 {
		return nil
	}
	return &v.replyBytesLeft
}
