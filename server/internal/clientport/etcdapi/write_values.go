package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// writeWithValues is like [write], for a request whose response may hold keys and values. The state machine can't wait
// for memory, so memory for the response is reserved before the request is proposed. size estimates how much this type
// of request needs.
func writeWithValues[Resp response, Req proto.Message](
	ctx context.Context, s *Server, r Req, size func(*estimate, Req) int64,
) (resp Resp, err error) {
	c, err := s.caller(ctx)
	if err != nil {
		return resp, s.toGRPC(err)
	}
	// Avoid measuring single-key responses. They are the common case, as in a compare-and-swap, and looking up the key
	// would cost 10% more CPU time.
	var unmeasured int64
	defer func() { s.cfg.Budget.EndUnmeasured(unmeasured) }()
	e := estimate{limit: s.responseLimit(r), measure: func(r *pb.RangeRequest) int64 {
		if oneKey := int64(s.cfg.MaxRequestBytes); len(r.GetRangeEnd()) == 0 && s.cfg.Budget.StartUnmeasured(oneKey) {
			unmeasured += oneKey
			return 0
		}
		return s.measureFor(ctx, c, r)
	}}
	var held *budget.Reservation
	if n := size(&e, r); n > e.limit {
		err = s.responseTooLarge(n)
	} else if n > budget.Small {
		held, err = s.Account(ctx, budget.Unary, e.key, e.end).Reserve(ctx, n)
	}
	if err != nil {
		return resp, s.toGRPC(err)
	}
	limited, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	resp, err = writeAs[Resp](limited, s, c, r)
	switch n := int64(proto.Size(resp)); {
	case err != nil || n <= budget.Small:
		held.Release()
	case held == nil: // the keys were not measured, or have grown since
		holdUntilSent(ctx, s.Account(ctx, budget.Unary, e.key, e.end).Charge(n))
	default:
		held.GrowTo(n)
		holdUntilSent(ctx, held)
	}
	return resp, err
}

// measureFor returns how much memory a response to r would need, based on the current data. If c lacks permission or
// the read fails, it returns 0 and leaves the error for the state machine to report.
func (s *Server) measureFor(ctx context.Context, c kv.Caller, r *pb.RangeRequest) (n int64) {
	if s.cfg.Store.Auth().MayRead(c, r.GetKey(), r.GetRangeEnd()) == nil {
		n, _ = s.measure(ctx, r)
	}
	return n
}

// estimate predicts the size in bytes of a write's response from the store's current content.
type estimate struct {
	measure func(*pb.RangeRequest) int64
	limit   int64 // once the estimate exceeds it, no further ranges are measured

	largest  int64
	key, end []byte // of the largest range
}

func (e *estimate) txn(t *pb.TxnRequest) int64 {
	success, failure := t.GetSuccess(), t.GetFailure()
	return max(e.branch(success, &earlierPuts{ops: success}, 0), e.branch(failure, &earlierPuts{ops: failure}, 0))
}

// branch returns n plus the size of the responses to ops. For a nested transaction it adds the larger branch.
func (e *estimate) branch(ops []*pb.RequestOp, earlier *earlierPuts, n int64) int64 {
	for _, op := range ops {
		if n > e.limit {
			break
		}
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			n += e.read(o.RequestRange) + earlier.bytesFor(o.RequestRange)
		case *pb.RequestOp_RequestPut:
			n += e.put(o.RequestPut)
			earlier.add(o.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			n += e.delete(o.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			n = max(e.branch(o.RequestTxn.GetSuccess(), earlier, n), e.branch(o.RequestTxn.GetFailure(), earlier, n))
		}
	}
	return n
}

func (e *estimate) put(r *pb.PutRequest) int64 {
	if !r.GetPrevKv() {
		return 0
	}
	return e.read(&pb.RangeRequest{Key: r.GetKey()})
}

func (e *estimate) delete(r *pb.DeleteRangeRequest) int64 {
	if !r.GetPrevKv() {
		return 0
	}
	return e.read(&pb.RangeRequest{Key: r.GetKey(), RangeEnd: r.GetRangeEnd()})
}

func (e *estimate) read(r *pb.RangeRequest) int64 {
	if r.GetCountOnly() {
		return 0
	}
	n := e.measure(r)
	if n >= e.largest {
		e.largest, e.key, e.end = n, r.GetKey(), r.GetRangeEnd()
	}
	return n
}

// returnsValues reports whether the response to t may hold keys and values.
func returnsValues(t *pb.TxnRequest) bool {
	return !allOps(t, func(op *pb.RequestOp) bool {
		nested := op.GetRequestTxn()
		return op.GetRequestRange() == nil && !op.GetRequestPut().GetPrevKv() && !op.GetRequestDeleteRange().GetPrevKv() &&
			(nested == nil || !returnsValues(nested))
	})
}
