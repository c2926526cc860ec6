package kv

import (
	"bytes"
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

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
	sp := mvcc.SpanOf(r.GetKey(), r.GetRangeEnd())
	ordered := inKeyOrder(r.GetSortTarget(), r.GetSortOrder()) && r.GetSortTarget() == pb.RangeRequest_KEY
	if sp.Single || sp.Empty() || !ordered || r.GetCountOnly() {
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
	if cerr := st.close(); err == nil {
		err = cerr
	}
	return err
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

	span    mvcc.Span // the remaining range
	handle  dbHandle  // keeps the database of cursor open
	cursor  mvcc.Cursor
	rev     int64 // the revision to read
	current int64 // the current revision at the start, for the header
	sent    int64 // number of keys sent
	count   int64 // number of keys found so far
	more    bool  // there are more keys than the limit
}

// open opens a cursor at the requested revision.
func (st *stream) open(sp mvcc.Span) error {
	h, err := st.s.acquire()
	if err != nil {
		return err
	}
	cur := h.state.Load()
	st.current = cur.current
	if st.rev, err = readRevision(st.req.GetRevision(), cur.current, cur.compacted); err == nil {
		err = st.openCursor(h, sp)
	}
	if err != nil {
		h.release()
	}
	return err
}

// openCursor sets st.cursor to a new cursor at the first key of sp. On success, the
// stream takes ownership of h.
func (st *stream) openCursor(h dbHandle, sp mvcc.Span) error {
	r := &mvcc.Reader{DB: h.db}
	c, err := r.Scan(sp, st.rev)
	if err != nil {
		return err
	}
	h.doneOpening()
	st.span, st.handle, st.cursor = sp, h, c
	return nil
}

func (st *stream) close() error {
	defer st.handle.release()
	return st.cursor.Close()
}

// reopenCursor continues with a new iterator, so that a slow receiver does not keep
// memtables and tables that have been replaced meanwhile. It returns ErrCompacted
// if the revision has been compacted, because the rest of the range may have been
// purged.
func (st *stream) reopenCursor() error {
	h, err := st.s.acquire()
	if err != nil {
		return err
	}
	old := *st
	switch sp := st.span; {
	case st.rev < h.state.Load().compacted:
		err = ErrCompacted
	case h.database != st.handle.database: // the restored database may have fewer keys
	default:
		sp.From = bytes.Clone(st.cursor.Key)
		if err = st.openCursor(h, sp); err == nil {
			return old.close()
		}
	}
	h.release()
	return err
}

func (st *stream) run() error {
	part, size := st.newPart(), 0
	for ; st.cursor.OK; st.cursor.Next() {
		if size >= st.chunk {
			if err := st.sendPart(&pb.RangeResponse{Kvs: part.kvs}); err != nil {
				return err
			}
			if err := st.reopenCursor(); err != nil {
				return err
			}
			part, size = st.newPart(), 0
		}
		if st.count%1024 == 1023 && st.ctx.Err() != nil {
			return st.canceled()
		}
		st.count++
		found := &st.cursor.Change
		if !passes(st.req, found) {
			continue
		}
		if limit := st.req.GetLimit(); limit > 0 && st.sent >= limit {
			st.more = true // only count the remaining keys
			continue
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

func (st *stream) sendPart(p *pb.RangeResponse) error {
	if st.ctx.Err() != nil {
		return st.canceled()
	}
	return st.send(p)
}

func (st *stream) canceled() error {
	return fmt.Errorf("range stopped after %d keys: %w", st.count, st.ctx.Err())
}
