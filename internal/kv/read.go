package kv

import (
	"cmp"
	"context"
	"fmt"
	"math"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// SizeError is returned by [Store.RangeWithin] and [Store.ReadTxnWithin] if a request needs
// more memory than the caller allows.
type SizeError struct {
	Bytes int64 // the memory that the request needs, at the revision that was read
}

// Error implements the error interface.
func (e *SizeError) Error() string {
	return fmt.Sprintf("kv: the response needs %d bytes of memory, which is more than allowed", e.Bytes)
}

// checkMemory returns a [SizeError] if a request has needed more memory than v allows.
func checkMemory(v *engine.View) error {
	if v.Memory.Exceeded() {
		return &SizeError{Bytes: v.Memory.Needed}
	}
	return nil
}

// Range executes a range request as of one revision, concurrently with Apply. The
// request must have passed [Check]. The errors are [ErrFutureRev], [ErrCompacted],
// [ErrClosed], and those of ctx and of the disk.
func (s *Store) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	return s.RangeWithin(ctx, r, math.MaxInt64)
}

// RangeWithin is like [Store.Range], but allocates at most about maxBytes. If the request
// needs more, it returns a [*SizeError].
func (s *Store) RangeWithin(ctx context.Context, r *pb.RangeRequest, maxBytes int64) (*pb.RangeResponse, error) {
	var resp *pb.RangeResponse
	err := readView(s, func(v *engine.View) (err error) {
		v.Memory.Limit = maxBytes
		resp, err = v.Range(ctx, r)
		if err == nil && v.Memory.Exceeded() {
			resp = nil
			return checkMemory(v) // not counted, because the caller repeats the request
		}
		s.counters.ranges.Add(1)
		return err
	})
	return resp, err
}

// ReadTxn executes a read-only transaction at a single revision. It may run concurrently with Apply, and returns the
// same errors as Range.
func (s *Store) ReadTxn(ctx context.Context, t *pb.TxnRequest) (*pb.TxnResponse, error) {
	return s.ReadTxnWithin(ctx, t, math.MaxInt64)
}

// ReadTxnWithin is like [Store.ReadTxn], but allocates at most about maxBytes. If the
// request needs more, it returns a [*SizeError].
func (s *Store) ReadTxnWithin(ctx context.Context, t *pb.TxnRequest, maxBytes int64) (*pb.TxnResponse, error) {
	var resp *pb.TxnResponse
	err := readView(s, func(v *engine.View) error {
		v.Memory.Limit = maxBytes
		b, err := chooseBranch(ctx, v, t)
		if err != nil {
			return err
		}
		resp, err = readTxn(ctx, v, b, applierOf(s).limits.responseBytes)
		if err = cmp.Or(err, checkMemory(v)); err != nil {
			return err
		}
		resp.Header.Revision = v.Rev
		s.counters.addTxn(b)
		s.counters.ranges.Add(uint64(len(b.operations())))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// readView calls f with a view of the current revision.
func readView(s *Store, f func(*engine.View) error) (err error) {
	v, err := engine.OpenView(engineOf(s))
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, v.Release()) }()
	return f(v)
}

// RangeStream executes a range request like [Store.Range], but returns the keys in
// parts of about chunk bytes; a part with a single large value may be larger. As in
// etcd 3.7, only the last part has a header, the count and the field more. An empty
// range is returned as one part.
//
// Each part is read after send has returned for the previous one. So memory use is
// limited to one part, and a slow receiver keeps no files on disk and delays nothing,
// not even Close. If the revision is compacted between two parts, RangeStream returns
// [ErrCompacted], and the parts sent are incomplete. A range that is not sorted by key
// is read completely before the first part is sent.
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
	s.counters.ranges.Add(1)
	return engine.StreamRange(ctx, engineOf(s), r, chunk, send)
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

// LastChange returns the newest change of key at or before revision rev; 0 stands for the
// current revision. If that change deleted the key, only Key and ModRevision are set, as
// in the event of a watch. The result is nil if the history has no such change. Like
// [Store.Range], LastChange returns [ErrCompacted] or [ErrFutureRev] if rev can't be read.
func (s *Store) LastChange(key []byte, rev int64) (change *mvccpb.KeyValue, err error) {
	err = readView(s, func(v *engine.View) error {
		rev, err := v.ReadRevision(rev)
		if err != nil {
			return err
		}
		c, exists, err := v.Lookup(key, rev, mvcc.WithValues)
		switch {
		case exists:
			change = c.KeyValue()
		case c.Main > 0 && c.Main >= v.Compacted: // an older tombstone only waits to be purged
			change = &mvccpb.KeyValue{Key: key, ModRevision: c.Main}
		}
		return err
	})
	return change, err
}
