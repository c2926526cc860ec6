package engine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// stream holds the state of one call of [StreamRange], which sends a range response in several messages.
type stream struct {
	req   *pb.RangeRequest
	chunk int // approximate size of a part in bytes

	rest    keyrange.Span // the keys that are not read yet
	rev     int64         // the revision to read
	current int64         // the current revision at the start, for the header; 0 before the first part
	sent    int64         // number of keys in the parts so far
	count   int64         // number of keys in the range; without a limit, of those found so far
}

// StreamRange sends the response to r in parts of about chunk bytes; see kv.Store.RangeStream. r must ask for a range,
// not a single key, in ascending key order.
func StreamRange(ctx context.Context, e *Engine, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error {
	st := stream{req: r, chunk: chunk, rest: keyrange.Of(r.GetKey(), r.GetRangeEnd()), rev: r.GetRevision()}
	for {
		// Each part has a view of its own, which is released before the part is sent. send blocks for as long as the
		// client doesn't read, and an open view would keep the files of deleted data on disk meanwhile.
		v, err := OpenView(e)
		if err != nil {
			return err
		}
		part, err := st.readPart(ctx, v)
		if err = cmp.Or(err, v.Release()); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("range stopped after %d keys: %w", st.sent, err)
		}
		isLast := part.Header != nil
		if err := send(part); err != nil || isLast {
			return err
		}
	}
}

// readPart returns the next message of the response. Only the last one has a header. As in etcd, readPart fails if the
// stream's revision has been compacted since the previous part, because the rest of the range may have been purged.
func (st *stream) readPart(ctx context.Context, v *View) (_ *pb.RangeResponse, err error) {
	if st.rev, err = v.ReadRevision(st.rev); err != nil {
		return nil, err
	}
	limit, isFirst := st.req.GetLimit(), st.current == 0
	if isFirst {
		if st.current = v.Rev; limit > 0 {
			if st.count, err = v.count(ctx, st.rest, st.rev); err != nil {
				return nil, err
			}
		}
	}
	keys := v.Scan(ctx, st.rest, st.rev, mvcc.Detail(needsValues(st.req)))
	ok := keys.Next()
	if !isFirst && (!ok || !bytes.Equal(keys.Key, st.rest.From)) { // the previous part has seen this key
		return nil, cmp.Or(keys.Err, errKeyVanished)
	}
	part, size, more := collector{req: st.req, memory: new(Allowance)}, 0, false
	for ; ok; ok = keys.Next() {
		if size >= st.chunk {
			st.rest.From = bytes.Clone(keys.Key)
			return &pb.RangeResponse{Kvs: part.kvs}, nil
		}
		if limit <= 0 {
			st.count++
		}
		if !passes(st.req, &keys.Change) {
			continue
		}
		if more = limit > 0 && st.sent == limit; more {
			break
		}
		st.sent++
		part.keep(&keys.Change)
		size += KeyOverhead + len(keys.Key)
		if !st.req.GetKeysOnly() {
			size += len(keys.Value)
		}
	}
	if keys.Err != nil {
		return nil, fmt.Errorf("range from %q: %w", st.req.GetKey(), keys.Err)
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: st.current}, Kvs: part.kvs, More: more, Count: st.count}, nil
}

// KeyOverhead is the approximate size in bytes of a KeyValue in a response, not counting
// Key and Value.
const KeyOverhead = 32
