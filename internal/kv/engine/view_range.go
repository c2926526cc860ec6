package engine

import (
	"context"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// ErrTooLarge means that a response would exceed the size of a gRPC message.
var ErrTooLarge = status.Error(codes.ResourceExhausted, "muster: the requested keys and values exceed 2 GiB, "+
	"which is too much for one response: set a limit, split the range, or use RangeStream")

// CheckRevision validates the revision of a range inside a transaction, before any
// operation is executed. As in etcd, a negative revision is treated as a past revision
// here, although outside a transaction it means the current revision.
func (v *View) CheckRevision(rev int64) error {
	switch {
	case rev == 0:
		return nil
	case rev > v.Rev:
		return rpctypes.ErrGRPCFutureRev
	case rev < v.Compacted:
		return rpctypes.ErrGRPCCompacted
	}
	return nil
}

// ReadRevision returns the revision at which to read: rev, or the current revision if rev
// is not positive. It returns an error if that revision is in the future or compacted.
func (v *View) ReadRevision(rev int64) (int64, error) {
	if rev <= 0 {
		rev = v.Rev
	}
	return rev, v.CheckRevision(rev)
}

// Range executes a range request like etcd 3.7, including these details:
//
//   - Count is the number of keys in the span, regardless of limit and filters.
//   - With a sort target but no sort order, the limit is applied before sorting. With
//     a sort order it is applied after sorting.
//   - keys_only omits the leases together with the values, unless the request sorts
//     by value.
func (v *View) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	rev, err := v.ReadRevision(r.GetRevision())
	if err != nil {
		return nil, err
	}
	reply := &struct {
		pb.RangeResponse
		header pb.ResponseHeader
	}{}
	resp := &reply.RangeResponse
	resp.Header, reply.header.Revision = &reply.header, v.Rev
	c := collector{req: r, budget: v.replyBudget(r), memory: &v.Memory}
	span := keyrange.Of(r.GetKey(), r.GetRangeEnd())
	switch {
	case r.GetCountOnly():
		resp.Count, err = v.count(ctx, span, rev)
	case !span.Single && selectsByRank(r):
		resp.Count, resp.More, err = v.collectTop(ctx, span, rev, &c)
	default:
		resp.Count, resp.More, err = v.collect(ctx, span, rev, &c)
	}
	if err != nil {
		return nil, err
	}
	if r.GetKeysOnly() && needsValues(r) {
		for _, kv := range c.kvs {
			kv.Value = nil
		}
	}
	resp.Kvs = c.kvs
	return resp, nil
}

// collect scans the keys in s into c, then applies the requested sort order and limit. It returns the values for the
// response's Count and More fields.
func (v *View) collect(ctx context.Context, s keyrange.Span, rev int64, c *collector) (count int64, more bool, err error) {
	r := c.req
	most := fetchLimit(r)
	// With filters or a small limit, scan only the keys and look up values as needed, to avoid reading values that are
	// not returned. Otherwise reading all values in the scan is faster.
	detail := mvcc.Detail(needsValues(r) && (s.Single || !filters(r) && (most == 0 || most > fewKeys)))
	if v.Memory.Exceeded() {
		detail = mvcc.KeysOnly
	}
	var taken, beforeLast int64
	var resume []byte
	visit := func(found *mvcc.Change) (bool, error) {
		if count++; !passes(r, found) {
			return true, nil
		}
		if more = most > 0 && taken == most; more {
			return false, nil
		}
		taken, beforeLast = taken+1, count-1
		if err := c.add(v, found); err != nil || !v.Memory.Exceeded() || detail == mvcc.KeysOnly || s.Single {
			return true, err
		}
		resume = keyrange.After(found.Key)
		return false, nil
	}
	err = v.Each(ctx, s, rev, detail, visit)
	if resume != nil { // the rest is only measured, which needs no values
		detail = mvcc.KeysOnly
		err = v.Each(ctx, keyrange.Span{From: resume, To: s.To}, rev, detail, visit)
	}
	switch {
	case err != nil || v.Memory.Exceeded():
		return 0, false, err
	case more && r.GetRevision() > 0 && v.uncommitted == nil:
		countPart := func(part keyrange.Span) (int64, error) { return v.count(ctx, part, rev) }
		count, err = v.Handle.Pages.Count(s, rev, c.kvs[len(c.kvs)-1].Key, beforeLast, countPart)
	case more:
		count, err = v.count(ctx, s, rev)
	}
	sortKVs(c.kvs, r)
	if limit := r.GetLimit(); limit > 0 && int64(len(c.kvs)) > limit {
		c.kvs, more = c.kvs[:limit], true
	}
	return count, more, err
}

// fewKeys is a threshold for a range request's limit. Up to it, values are looked up individually rather than scanned.
const fewKeys = 4

// fetchLimit returns the number of matching keys to read for r, or 0 to read all of them.
func fetchLimit(r *pb.RangeRequest) int64 {
	limit := r.GetLimit()
	switch {
	case limit <= 0 || limit == math.MaxInt64 || sortsAll(r):
		return 0
	case r.GetSortTarget() != pb.RangeRequest_KEY:
		return limit + 1 // etcd sorts one key more than it returns
	}
	return limit
}

// sortsAll reports whether r requires re-sorting its whole range before the limit can be applied.
func sortsAll(r *pb.RangeRequest) bool {
	return !keyrange.InKeyOrder(r) && (r.GetSortOrder() != pb.RangeRequest_NONE || filters(r))
}

// needsValues reports whether r returns values or sorts by them.
func needsValues(r *pb.RangeRequest) bool {
	return !r.GetKeysOnly() || r.GetSortTarget() == pb.RangeRequest_VALUE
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
	req *pb.RangeRequest
	kvs []*mvccpb.KeyValue

	memory *Allowance
	budget *int64 // bytes of keys and values that still fit into the reply; nil: unlimited
}

// size returns the memory that a key needs in the response.
func (c *collector) size(found *mvcc.Change) int {
	if needsValues(c.req) {
		return keyrange.KeyBytes + len(found.Key) + found.ValueLen()
	}
	return keyrange.KeyBytes + len(found.Key)
}

// add adds a key from a scan of v to the response, unless the request has exceeded its memory limit.
func (c *collector) add(v *View, found *mvcc.Change) error {
	if c.budget != nil {
		if *c.budget -= int64(len(found.Key) + found.ValueLen()); *c.budget < 0 {
			return ErrTooLarge
		}
	}
	if !c.memory.Take(c.size(found)) {
		return nil
	}
	if needsValues(c.req) {
		if err := v.LoadValue(found); err != nil {
			return err
		}
	}
	c.keep(found)
	return nil
}

// keep appends a copy of the given key-value pair to c.kvs. It minimizes allocations for a single key, which is the
// most common case, and for short lists.
func (c *collector) keep(found *mvcc.Change) {
	value := found.Value
	valued := needsValues(c.req)
	if !valued {
		value = nil
	}
	var kv *mvccpb.KeyValue
	clone := c.memory.bytes.Clone
	if len(c.kvs) == 0 {
		one := &struct {
			mvccpb.KeyValue
			list [1]*mvccpb.KeyValue
		}{}
		kv, c.kvs = &one.KeyValue, one.list[:0]
		exact := Arena{make([]byte, 0, len(found.Key)+len(value))}
		clone = exact.Clone
	} else {
		m := c.memory
		if len(m.slab) == 0 {
			n := min(256, max(15, 2*len(c.kvs)))
			m.slab, c.kvs = make([]mvccpb.KeyValue, n), slices.Grow(c.kvs, n)
		}
		kv, m.slab = &m.slab[0], m.slab[1:]
	}
	kv.Key = clone(found.Key)
	kv.CreateRevision, kv.ModRevision, kv.Version = found.Create, found.Main, found.Version
	if valued {
		kv.Lease, kv.Value = found.Lease, clone(value)
	}
	c.kvs = append(c.kvs, kv)
}

// MaxReplyBytes is the maximum size of a gRPC message. A range request fails as
// soon as its keys and values exceed it, before all of them are in memory.
const MaxReplyBytes = math.MaxInt32

// replyBudget returns a counter of the bytes that still fit in the reply, or nil for no limit. All ranges of a
// transaction share the counter.
//
// There is no limit if the reply omits some of the data read, as with keys_only, or while a log entry is being applied.
// An entry's range requests run only on the member that replies to the client, so a limit could make the entry fail
// there but succeed on the others.
func (v *View) replyBudget(r *pb.RangeRequest) *int64 {
	if v.uncommitted != nil || r.GetKeysOnly() || r.GetLimit() > 0 && fetchLimit(r) == 0 {
		return nil
	}
	return &v.ReplyBytesLeft
}
