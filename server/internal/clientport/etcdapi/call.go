package etcdapi

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// call is the context of a unary call or of a RangeStream. Only the goroutine of its handler may use its fields.
type call struct {
	context.Context //nolint:containedctx // it is a context itself
	fair.Request

	server      *Server
	req         any
	user        string              // set when the handler has identified the caller
	readTime    time.Duration       // spent scanning the store; 0 for a small read of one key
	sliceStart  time.Time           // zero unless the call has a processor for a scan
	flow        fair.Flow           // zero before the first call of Flow
	reservation *budget.Reservation // for the response; see holdUntilSent

	// These fields feed the per-client statistics of `muster top`.
	counted        *counted
	resp           any
	sentBytes      int   // of keys and values
	rewrittenBytes int64 // of the values that puts keep
}

type callKey struct{}

func (s *Server) newCall(ctx context.Context, req any) *call {
	c := &call{Context: ctx, server: s, req: req, counted: countedOf(ctx)}
	c.Handler = c
	return c
}

// callOf returns the call to which ctx belongs, or nil.
func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// Value implements context.Context.
func (c *call) Value(key any) any {
	switch key.(type) {
	case callKey:
		return c
	case fair.RequestKey:
		return &c.Request
	}
	return c.Context.Value(key)
}

// Flow implements fair.Handler.
func (c *call) Flow() fair.Flow {
	if c.flow == (fair.Flow{}) {
		c.flow = c.server.client(c).Flow(c.user, keyOf(c.req))
	}
	return c.flow
}

// keyOf returns the first key that a request reads or writes, or nil.
func keyOf(req any) []byte {
	switch r := req.(type) {
	case *pb.TxnRequest:
		for _, ops := range [...][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
			for _, op := range ops {
				if key := keyOf(requestOf(op)); key != nil {
					return key
				}
			}
		}
		if compares := r.GetCompare(); len(compares) > 0 {
			return compares[0].GetKey()
		}
	case interface{ GetKey() []byte }:
		return r.GetKey()
	}
	return nil
}

// requestOf returns the request of an operation of a transaction, or nil.
func requestOf(op *pb.RequestOp) any {
	switch o := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		return o.RequestRange
	case *pb.RequestOp_RequestPut:
		return o.RequestPut
	case *pb.RequestOp_RequestDeleteRange:
		return o.RequestDeleteRange
	case *pb.RequestOp_RequestTxn:
		return o.RequestTxn
	}
	return nil
}
