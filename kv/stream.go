package kv

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/etcd/keyrange"
	"github.com/musterhq/muster/kv/internal/mvcc"
)

// RangeStream executes a range request like [Store.Range], but returns the keys in
// parts of about chunk bytes; a part with a single large value may be larger. As in
// etcd 3.7, only the last part has a header, the count and the field more. An empty
// range is returned as one part.
//
// Each part is read after send has returned for the previous one. So memory use is
// limited to one part, and a slow receiver delays nothing, not even a purge. If the
// revision is compacted between two parts, RangeStream returns [ErrCompacted], and
// the parts sent are incomplete. A range that is not sorted by key is read
// completely before the first part is sent.
//
// The receiver may keep the parts. If send returns an error, RangeStream stops and
// returns it.
func (s *Store) RangeStream(ctx context.Context, r *pb.RangeRequest, chunk int, send func(*pb.RangeResponse) error) error {
	chunk = max(chunk, 1)
	sp := keyrange.Of(r.GetKey(), r.GetRangeEnd())
	if sp.Single || sp.Empty() || !keyrange.InKeyOrder(r) || r.GetCountOnly() {
		resp, err := s.Range(ctx, r)
		if err != nil {
			return err
		}
		return sendParts(resp, chunk, send)
	}
	st := stream{s: s, ctx: ctx, req: r, chunk: chunk, send: send}
	s.counters.ranges.Add(1)
	if err := st.open(sp); err != nil {
		return err
	}
	err := st.run()
	return cmp.Or(err, st.view.release())
}

// sendParts sends a response in parts.
func sendParts(resp *pb.RangeResponse, chunk int, send func(*pb.RangeResponse) error) error {
	rest := resp.Kvs
	for {
		n, size := 0, 0
		for n < len(rest) && size < chunk {
			size += proto.Size(rest[n])
			n++
		}
		part := &pb.RangeResponse{Kvs: rest[:n:n]}
		if rest = rest[n:]; len(rest) == 0 {
			part.Header, part.More, part.Count = resp.Header, resp.More, resp.Count
		}
		if err := send(part); err != nil || len(rest) == 0 {
			return err
		}
	}
}

// stream is a running RangeStream.
type stream struct {
	s     *Store
	ctx   context.Context
	req   *pb.RangeRequest
	chunk int // approximate size of a part in bytes
	send  func(*pb.RangeResponse) error

	span    keyrange.Span // the whole range
	view    *view         // keeps the database of cursor open
	cursor  *mvcc.Cursor
	rev     int64 // the revision to read
	current int64 // the current revision at the start, for the header
	sent    int64 // number of keys sent
	count   int64 // number of keys in the range; without a limit, of those found so far
	more    bool  // there are more keys than the limit
}

// open opens a cursor at the requested revision.
func (st *stream) open(sp keyrange.Span) error {
	h, err := st.s.engine.Acquire()
	if err != nil {
		return err
	}
	v := readView(h)
	st.span, st.view, st.current = sp, v, v.rev
	if st.rev, err = readRevision(st.req.GetRevision(), v.rev, v.compacted); err == nil && st.req.GetLimit() > 0 {
		st.count, err = v.count(st.ctx, sp, st.rev)
	}
	if err != nil {
		return cmp.Or(err, v.release())
	}
	st.cursor = v.Scan(st.ctx, sp, st.rev, mvcc.Detail(needsValues(st.req)))
	return nil
}

// reopenCursor continues with a new iterator, so that a slow receiver does not keep
// memtables and tables that have been replaced meanwhile. The new cursor is at the same key.
// reopenCursor returns ErrCompacted if the revision has been compacted, because the rest of the
// range may have been purged.
func (st *stream) reopenCursor() error {
	h, err := st.s.engine.Acquire()
	if err != nil {
		return err
	}
	v := readView(h)
	switch {
	case st.rev < v.compacted:
		return cmp.Or(v.release(), ErrCompacted)
	case h.Database != st.view.handle.Database: // the restored database may have fewer keys
		return v.release()
	}
	rest := keyrange.Span{From: bytes.Clone(st.cursor.Key), To: st.span.To}
	err = st.view.release()
	st.view, st.cursor = v, v.Scan(st.ctx, rest, st.rev, mvcc.Detail(needsValues(st.req)))
	if !st.cursor.Next() {
		return cmp.Or(st.cursor.Err, errKeyVanished)
	}
	return err
}

func (st *stream) run() error {
	part, size, limit := st.newPart(), 0, st.req.GetLimit()
	for st.cursor.Next() {
		if size >= st.chunk {
			if err := st.sendPart(&pb.RangeResponse{Kvs: part.kvs}); err != nil {
				return err
			}
			if err := st.reopenCursor(); err != nil {
				return err
			}
			part, size = st.newPart(), 0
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
		size += keyOverhead + len(found.Key)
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

// keyOverhead is the approximate size in bytes of a KeyValue in a response, not counting
// Key and Value.
const keyOverhead = 32

// newPart returns a collector for the keys of the stream's next response.
func (st *stream) newPart() *collector { return &collector{req: st.req} }

// sendPart sends a part. The cursor has opened its iterator by then, if it needs one, so a purge
// need not wait for the receiver.
func (st *stream) sendPart(p *pb.RangeResponse) error {
	if err := st.ctx.Err(); err != nil {
		return fmt.Errorf("range stopped after %d keys: %w", st.sent, err)
	}
	st.view.handle.DoneOpening()
	return st.send(p)
}
