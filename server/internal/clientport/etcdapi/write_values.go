package etcdapi

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kvshared/keyrange"
	"github.com/musterhq/muster/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// writeWithValues is like [write], for a request whose response may hold keys and values. The state machine can't wait
// for memory, so memory for the response is reserved before the request is proposed. size estimates how much this type
// of request needs.
func writeWithValues[Resp response, Req any](
	ctx context.Context, s *Server, r Req, encode func(Req) ([]byte, error), size func(*estimate, Req) int64,
) (resp Resp, err error) {
	c, err := s.caller(ctx)
	if err != nil {
		return resp, s.toGRPC(err)
	}
	// Avoid measuring single-key responses. They are the common case, as in a compare-and-swap, and looking up the key
	// would cost 10% more CPU time.
	var unmeasured int64
	defer func() { s.cfg.Budget.EndUnmeasured(unmeasured) }()
	e := estimate{measure: func(r *pb.RangeRequest) int64 {
		if oneKey := int64(s.cfg.MaxRequestBytes); len(r.GetRangeEnd()) == 0 && s.cfg.Budget.StartUnmeasured(oneKey) {
			unmeasured += oneKey
			return 0
		}
		return s.measureFor(ctx, c, r)
	}}
	var held *budget.Reservation
	if n := size(&e, r); n > budget.Small {
		held, err = s.Account(ctx, budget.Unary, e.key, e.end).Reserve(ctx, n)
	}
	if err != nil {
		return resp, s.toGRPC(err)
	}
	limited, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	resp, err = writeAs[Resp](limited, s, c, r, encode)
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

	largest  int64
	key, end []byte // of the largest range
}

func (e *estimate) txn(t *pb.TxnRequest) int64 { return e.largerBranch(t, nil) }

// largerBranch estimates the response size of both branches of t, and returns the larger. The earlier slice holds the
// puts that enclosing transactions execute before t.
func (e *estimate) largerBranch(t *pb.TxnRequest, earlier []*pb.PutRequest) int64 {
	return max(e.branch(t.GetSuccess(), earlier), e.branch(t.GetFailure(), earlier))
}

func (e *estimate) branch(ops []*pb.RequestOp, earlier []*pb.PutRequest) (n int64) {
	earlier = slices.Clip(earlier)
	for i, op := range ops {
		switch o := op.GetRequest().(type) {
		case *pb.RequestOp_RequestRange:
			n += e.read(o.RequestRange) + putInto(o.RequestRange, earlier)
		case *pb.RequestOp_RequestPut:
			n += e.put(o.RequestPut)
		case *pb.RequestOp_RequestDeleteRange:
			n += e.delete(o.RequestDeleteRange)
		case *pb.RequestOp_RequestTxn:
			n += e.largerBranch(o.RequestTxn, earlier)
		}
		if i < len(ops)-1 {
			earlier = appendPuts(earlier, op)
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

// appendPuts appends the puts that op may execute.
func appendPuts(puts []*pb.PutRequest, op *pb.RequestOp) []*pb.PutRequest {
	if p := op.GetRequestPut(); p != nil {
		return append(puts, p)
	}
	t := op.GetRequestTxn()
	for _, nested := range slices.Concat(t.GetSuccess(), t.GetFailure()) {
		puts = appendPuts(puts, nested)
	}
	return puts
}

// putInto returns the total size of the keys and values that the puts write into r's key range.
func putInto(r *pb.RangeRequest, puts []*pb.PutRequest) (n int64) {
	span := keyrange.Of(r.GetKey(), r.GetRangeEnd())
	for _, p := range puts {
		if span.Contains(p.GetKey()) {
			n += int64(len(p.GetKey()) + len(p.GetValue()))
		}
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
