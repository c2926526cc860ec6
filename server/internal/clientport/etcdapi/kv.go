package etcdapi

import (
	"context"
	"errors"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

type kvService struct {
	pb.UnsafeKVServer
	*Server
}

func (s *kvService) Put(ctx context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	if err := kv.Check(r); err != nil {
		return nil, s.toGRPC(err)
	}
	if r.GetPrevKv() {
		return writeWithValues[*pb.PutResponse](ctx, s.Server, r, (*estimate).put)
	}
	return write[*pb.PutResponse](ctx, s.Server, r)
}

func (s *kvService) DeleteRange(ctx context.Context, r *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	if err := kv.Check(r); err != nil {
		return nil, s.toGRPC(err)
	}
	if r.GetPrevKv() {
		return writeWithValues[*pb.DeleteRangeResponse](ctx, s.Server, r, (*estimate).delete)
	}
	return write[*pb.DeleteRangeResponse](ctx, s.Server, r)
}

// Txn implements etcd's KV.Txn. A transaction that only reads is not proposed.
func (s *kvService) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	if err := kv.CheckTxn(r, s.cfg.MaxTxnOps); err != nil {
		return nil, s.toGRPC(err)
	}
	if !route.ReadOnly(r) {
		if err := s.checkRevisits(ctx, r); err != nil {
			return nil, err
		}
		if returnsValues(r) {
			return writeWithValues[*pb.TxnResponse](ctx, s.Server, r, (*estimate).txn)
		}
		return write[*pb.TxnResponse](ctx, s.Server, r)
	}
	var resp *pb.TxnResponse
	mayRead := func(a *kv.Auth, c kv.Caller) error { return a.MayReadTxn(c, r) }
	err := s.read(ctx, isSerializable(r), mayRead, func(func() error) error {
		first := firstRange(r)
		return s.fit(ctx, first.GetKey(), first.GetRangeEnd(), func(allowed int64) (_ int64, err error) {
			resp, err = inTurn(ctx, func() (*pb.TxnResponse, error) { return s.cfg.Store.ReadTxnWithin(ctx, r, allowed) })
			needed, err := neededBy(err)
			if needed > 0 && needed > s.responseLimit(r) {
				return 0, s.responseTooLarge(needed)
			}
			return needed, err
		})
	})
	if err != nil {
		return nil, err
	}
	s.fill(resp.Header)
	return resp, nil
}

// firstRange returns the first operation of a read-only transaction, or nil.
func firstRange(t *pb.TxnRequest) *pb.RangeRequest {
	for _, ops := range [...][]*pb.RequestOp{t.GetSuccess(), t.GetFailure()} {
		if len(ops) > 0 {
			return ops[0].GetRequestRange()
		}
	}
	return nil
}

func isSerializable(t *pb.TxnRequest) bool {
	return allOps(t, func(op *pb.RequestOp) bool { return op.GetRequestRange().GetSerializable() })
}

func allOps(t *pb.TxnRequest, ok func(*pb.RequestOp) bool) bool {
	not := func(op *pb.RequestOp) bool { return !ok(op) }
	return !slices.ContainsFunc(t.GetSuccess(), not) && !slices.ContainsFunc(t.GetFailure(), not)
}

// Compact implements etcd's KV.Compact. A physical compaction returns when this member
// has deleted the compacted revisions, even if they were compacted by an earlier request.
// The request timeout does not apply to this wait.
func (s *kvService) Compact(ctx context.Context, r *pb.CompactionRequest) (*pb.CompactionResponse, error) {
	resp, err := write[*pb.CompactionResponse](ctx, s.Server, r)
	if r.Physical && (err == nil || errors.Is(err, kv.ErrCompacted)) {
		if err := s.awaitPurged(ctx); err != nil {
			return nil, s.toGRPC(err)
		}
	}
	return resp, err
}

// awaitPurged waits until the compacted history is durably deleted. If the disk is full, it retries for as long as
// reserved disk space can be released.
func (s *kvService) awaitPurged(ctx context.Context) error {
	for first := time.Now(); ; {
		err := s.cfg.Store.Purged(ctx)
		if !fsys.IsFull(err) || s.cfg.Reserve == nil || !s.cfg.Reserve.AwaitRoom(ctx, first) {
			return err
		}
	}
}

func (s *kvService) Range(ctx context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	if err := kv.Check(r); err != nil {
		return nil, s.toGRPC(err)
	}
	var resp *pb.RangeResponse
	err := s.read(ctx, r.Serializable, mayReadRange(r), func(func() error) (err error) {
		resp, err = s.readRange(ctx, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	s.fill(resp.Header)
	return resp, nil
}

func mayReadRange(r *pb.RangeRequest) func(*kv.Auth, kv.Caller) error {
	return func(a *kv.Auth, c kv.Caller) error { return a.MayRead(c, r.GetKey(), r.GetRangeEnd()) }
}
