package etcdapi

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/fair"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/statemachine"
)

// response is a response of etcd's API.
type response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// write proposes r on behalf of the calling user, and returns the state machine's response. It returns etcd's errors,
// ready to send to the client.
func write[Resp response](ctx context.Context, s *Server, r proto.Message) (Resp, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	c, err := s.caller(ctx)
	if err != nil {
		var none Resp
		return none, s.toGRPC(err)
	}
	return writeAs[Resp](ctx, s, c, r)
}

// writeAs is like [write], for a caller that has already been identified. ctx must have a deadline.
func writeAs[Resp response](ctx context.Context, s *Server, c kv.Caller, r proto.Message) (Resp, error) {
	var none Resp
	cmd, err := kv.Encode(r)
	if err != nil {
		return none, s.toGRPC(err)
	}
	if c != (kv.Caller{}) {
		cmd = kv.EncodeAs(c, cmd)
	}
	if len(cmd) > s.cfg.MaxRequestBytes {
		return none, rpctypes.ErrGRPCRequestTooLarge
	}
	// If the alarm NOSPACE is raised, refuse the write before proposing it. The store would refuse it too, but only
	// after it has taken space in every member's log. Check twice, with a read index in between, in case the alarm was
	// just disarmed through another member.
	growth := growthOf(r)
	if growth > 0 && s.cfg.Reserve != nil && s.isOutOfSpace() && s.readIndex(ctx) == nil && s.isOutOfSpace() {
		return none, rpctypes.ErrGRPCNoSpace
	}
	result, err := s.propose(ctx, c, cmd, growth)
	if err != nil {
		return none, s.toGRPC(err)
	}
	reply, _ := result.(kv.Reply)
	// The command has had no effect if the users changed before it was applied.
	if errors.Is(reply.Err, kv.ErrUserEmpty) || errors.Is(reply.Err, kv.ErrAuthOldRevision) {
		if _, c, reply.Err = s.reidentify(ctx, c, reply.Err); reply.Err == nil {
			return writeAs[Resp](ctx, s, c, r)
		}
	}
	if reply.Err != nil {
		return none, s.toGRPC(reply.Err)
	}
	resp, ok := reply.Response.(Resp)
	if !ok { // a bug; the client must not conclude that the write was not applied
		return none, status.Errorf(codes.Internal, "muster: the write was applied, but its result is a %T with a %T",
			result, reply.Response)
	}
	s.fill(resp.GetHeader())
	return resp, nil
}

// propose proposes cmd. For a client request, it first compresses the command and records its estimated cost and the
// growth of the store, which the node reads through ctx.
func (s *Server) propose(ctx context.Context, caller kv.Caller, cmd []byte, growth int64) (statemachine.Result, error) {
	c := callOf(ctx)
	if c == nil {
		return s.cfg.Node.Propose(ctx, cmd)
	}
	size := len(cmd)
	cmd = kv.Compress(cmd)
	c.Cost = fair.CostOf(0, size-len(cmd)) // the node counts only the bytes that it gets
	c.Growth = growth
	ops := 0
	eachOperation(c.req, func(op any) {
		if ops++; ops > fair.FreeOps {
			c.Cost += fair.OpCost
		}
		if put, ok := op.(*pb.PutRequest); ok && put.GetIgnoreValue() { // the store writes the old value again
			size, _ := s.measure(ctx, &pb.RangeRequest{Key: put.GetKey()}) // the state machine reports any error
			c.Cost += fair.CostOf(0, int(size))
			c.rewrittenBytes += size
			if growth > 0 {
				c.Growth += size
			}
		}
	})
	w, hasRange := rangeWriteOf(c.user, c.req)
	if hasRange {
		c.RangeCost = s.cfg.RangeWrites.add(w, c.Flow().Host)
		defer s.cfg.RangeWrites.remove(w)
	}
	if s.goesFirst(caller, c.req) {
		ctx = fair.First(ctx)
	}
	result, err := s.cfg.Node.Propose(ctx, cmd)
	if errors.Is(err, muster.ErrOverloaded) {
		return nil, s.overloaded(c, err.Error())
	}
	if reply, _ := result.(kv.Reply); hasRange && (reply.Response != nil || errors.Is(err, muster.ErrUnknownOutcome)) {
		c.readTime += s.cfg.RangeWrites.timeOf(w, c.counted.start, c.RangeCost())
	}
	return result, err
}

// goesFirst reports whether a write may skip the queue of proposals. Root's administrative writes may, such as a
// compaction or the removal of a user, because an operator needs them to end an overload. Root's range deletes may too,
// but only one per second, because many ordinary applications also run as root.
func (s *Server) goesFirst(caller kv.Caller, req any) bool {
	switch r := req.(type) {
	case *pb.PutRequest, *pb.TxnRequest, *pb.LeaseGrantRequest, *pb.LeaseRevokeRequest:
		return false
	case *pb.DeleteRangeRequest:
		return len(r.GetRangeEnd()) > 0 && s.cfg.Store.Auth().MayAdminister(caller) == nil && s.repairs.Allow()
	}
	return s.cfg.Store.Auth().MayAdminister(caller) == nil
}
