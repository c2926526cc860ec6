package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// streamedBytes is the approximate size of one message of a RangeStream.
const streamedBytes = 1 << 20

// RangeStream implements etcd's KV.RangeStream. It sends the response of Range in
// several messages, and reads as fast as the client receives. Unlike etcd, it
// supports all options of Range.
func (s *kvService) RangeStream(r *pb.RangeRequest, out grpc.ServerStreamingServer[pb.RangeStreamResponse]) error {
	if err := kv.Check(r); err != nil {
		return s.toGRPC(err)
	}
	ctx := s.newCall(out.Context(), r)
	defer ctx.recordScan()
	sendUncompressed(ctx)
	return s.read(ctx, r.Serializable, mayReadRange(r), func(recheck func() error) error {
		held, err := s.reserveForStream(ctx, r)
		if err != nil {
			return err
		}
		defer held.Release()
		if err := ctx.beginScan(); err != nil {
			return err
		}
		defer ctx.endScan()
		return s.cfg.Store.RangeStream(ctx, r, streamedBytes, func(part *pb.RangeResponse) error {
			ctx.endScan()
			if err := recheck(); err != nil {
				return err
			}
			if part.Header != nil {
				s.fill(part.Header)
			}
			held.StartSending()
			ctx.sentBytes += responseBytes(part)
			m := &pb.RangeStreamResponse{RangeResponse: part}
			last := part.Header != nil
			if err := s.sendCharged(out, held.Account(), m, int64(proto.Size(m))); err != nil || last {
				return err
			}
			held.StopSending()
			return ctx.resumeScan(scanSlice)
		})
	})
}

// reserveForStream reserves the memory that the store needs to read the messages of a RangeStream call. The memory
// stays reserved until the stream ends, so that no later message has to wait for it.
func (s *Server) reserveForStream(ctx context.Context, r *pb.RangeRequest) (*budget.Reservation, error) {
	// A range in key order needs memory for only one message at a time, which may exceed streamedBytes by one value. In
	// any other order, the whole range must be in memory before the first message is sent.
	onePart := int64(streamedBytes + s.cfg.MaxRequestBytes)
	inKeyOrder := keyrange.InKeyOrder(r)
	bulk := s.Account(ctx, budget.Bulk, r.GetKey(), r.GetRangeEnd())
	if inKeyOrder {
		if held := bulk.TryReserve(onePart); held != nil { // there is no need to measure
			return held, nil
		}
	}
	switch n, err := s.measure(ctx, r); {
	case err != nil:
		return nil, err
	case n <= budget.Small:
		return bulk.Charge(n), nil
	case inKeyOrder && n > onePart:
		return bulk.Reserve(ctx, onePart)
	default:
		return s.Account(ctx, budget.Unary, r.GetKey(), r.GetRangeEnd()).Reserve(ctx, n)
	}
}
