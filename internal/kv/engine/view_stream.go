package engine

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// stream holds the state of one call of [StreamRange], which sends a range response in several messages.
type stream struct {
	engine *Engine
	ctx    context.Context
	req    *pb.RangeRequest
	chunk  int // approximate size of a part in bytes
	send   func(*pb.RangeResponse) error

	span    keyrange.Span // the whole range
	view    *View         // keeps the database of cursor open
	cursor  *mvcc.Cursor
	rev     int64 // the revision to read
	current int64 // the current revision at the start, for the header
	sent    int64 // number of keys sent
	count   int64 // number of keys in the range; without a limit, of those found so far
	more    bool  // there are more keys than the limit
}

// StreamRange sends the response to r in parts of about chunk bytes; see kv.Store.RangeStream. r must ask for a range, not a
// single key, in ascending key order.
func StreamRange(ctx context.Context, e *Engine, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) (err error) {
	v, err := OpenView(e)
	if err != nil {
		return err
	}
	span := keyrange.Of(r.GetKey(), r.GetRangeEnd())
	st := stream{engine: e, ctx: ctx, req: r, chunk: chunk, send: send, span: span, view: v, current: v.Rev}
	defer func() { err = cmp.Or(err, st.view.Release()) }()
	if st.rev, err = v.ReadRevision(r.GetRevision()); err == nil && r.GetLimit() > 0 {
		st.count, err = v.count(ctx, span, st.rev)
	}
	if err != nil {
		return err
	}
	st.cursor = v.Scan(ctx, span, st.rev, mvcc.Detail(needsValues(r)))
	return st.run()
}

// reopenCursor switches to a new iterator at the same key, so that a slow receiver doesn't pin obsolete memtables and
// SSTables. It fails if the revision has been compacted, because the rest of the range may have been purged.
func (st *stream) reopenCursor() error {
	v, err := OpenView(st.engine)
	if err != nil {
		return err
	}
	switch {
	case st.rev < v.Compacted:
		return cmp.Or(v.Release(), rpctypes.ErrGRPCCompacted)
	case v.Handle.Database != st.view.Handle.Database: // the restored database may have fewer keys
		return v.Release()
	}
	rest := keyrange.Span{From: bytes.Clone(st.cursor.Key), To: st.span.To}
	err = st.view.Release()
	st.view, st.cursor = v, v.Scan(st.ctx, rest, st.rev, mvcc.Detail(needsValues(st.req)))
	if !st.cursor.Next() {
		return cmp.Or(st.cursor.Err, errKeyVanished)
	}
	return err
}

func (st *stream) run() error {
	part, size, limit := collector{req: st.req, memory: new(Allowance)}, 0, st.req.GetLimit()
	for st.cursor.Next() {
		if size >= st.chunk {
			if err := st.sendPart(&pb.RangeResponse{Kvs: part.kvs}); err != nil {
				return err
			}
			if err := st.reopenCursor(); err != nil {
				return err
			}
			part, size = collector{req: st.req, memory: new(Allowance)}, 0
		}
		if limit <= 0 {
			st.count++
		}
		found := &st.cursor.Change
		if !passes(st.req, found) {
			continue
		}
		if st.more = limit > 0 && st.sent == limit; st.more {
			break
		}
		st.sent++
		part.keep(found)
		size += KeyOverhead + len(found.Key)
		if !st.req.GetKeysOnly() {
			size += len(found.Value)
		}
	}
	if st.cursor.Err != nil {
		return fmt.Errorf("range from %q: %w", st.span.From, st.cursor.Err)
	}
	return st.sendPart(&pb.RangeResponse{
		Header: &pb.ResponseHeader{Revision: st.current}, Kvs: part.kvs, More: st.more, Count: st.count,
	})
}

// KeyOverhead is the approximate size in bytes of a KeyValue in a response, not counting
// Key and Value.
const KeyOverhead = 32

// sendPart sends one message of a streamed range. Sending may block on a slow client, so sendPart first allows the
// store to delete compacted history. That is safe because the stream's iterator is already open, and doesn't see later
// deletions.
func (st *stream) sendPart(p *pb.RangeResponse) error {
	if err := st.ctx.Err(); err != nil {
		return fmt.Errorf("range stopped after %d keys: %w", st.sent, err)
	}
	st.view.Handle.DoneOpening()
	return st.send(p)
}
