package etcdapi

import (
	"bytes"
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/server/internal/clientport/budget"
)

// Relay is a proxy in this process, such as the JSON gateway, that makes a gRPC call for a client and converts the
// responses to another format. The server passes large responses to a Relay directly instead of through gRPC, which
// saves several copies.
type Relay interface {
	Client() budget.Client
	// Deliver takes ownership of the response m and its memory reservation r, even if it fails. The caller must then
	// send an empty message of the same type through gRPC, as a placeholder for m.
	Deliver(ctx context.Context, m proto.Message, r *budget.Reservation) error
}

// client identifies the client behind the request in ctx.
func (s *Server) client(ctx context.Context) budget.Client {
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return budget.Client{}
	}
	if conn, ok := p.LocalAddr.(clientConn); ok { // a relay doesn't use the client port
		return budget.NewClient(p.LocalAddr, conn.Remote())
	}
	if relay := s.cfg.Relay(ctx); relay != nil {
		return relay.Client()
	}
	return budget.NewClient(p.LocalAddr, p.Addr.String())
}

// Account returns a [budget.Account] that reserves response memory for a request that reads from key to end.
func (s *Server) Account(ctx context.Context, kind budget.Kind, key, end []byte) *budget.Account {
	c, _ := s.appliedCaller(ctx) // the name is only for the log
	return s.cfg.Budget.Open(budget.Request{Client: s.client(ctx), Kind: kind, User: c.Name, Prefix: string(prefixOf(key, end))})
}

// prefixOf returns the common prefix of the keys from key to end, truncated to 100 bytes. It is the same for all pages
// of a paginated read.
func prefixOf(key, end []byte) []byte {
	n := len(key)
	if len(end) > 0 {
		for n = 0; n < min(len(key), len(end)) && key[n] == end[n]; {
			n++
		}
		if n < len(key) && bytes.Equal(end[n:], []byte{key[n] + 1}) {
			n++
		}
	}
	return key[:min(n, 100)]
}

// holdUntilSent keeps the memory reservation r until the current unary call has sent its response or failed. r may be
// nil. A handler may call holdUntilSent at most once.
func holdUntilSent(ctx context.Context, r *budget.Reservation) {
	if r != nil {
		callOf(ctx).reservation = r
	}
}

// handleUnary calls the handler of a unary call, and keeps the memory that the handler has reserved until the response
// is sent.
func (s *Server) handleUnary(ctx context.Context, req any, handler grpc.UnaryHandler) (any, error) {
	call := s.newCall(ctx, req)
	resp, err := handler(call, req)
	call.counted.call, call.resp, call.sentBytes = call, resp, responseBytes(resp)
	if err != nil || call.reservation == nil {
		call.reservation.Release()
		return resp, err
	}
	sendUncompressed(ctx)
	return s.prepareLarge(ctx, resp.(proto.Message), call.reservation)
}

// sendUncompressed turns off response compression for the current RPC. By default, gRPC compresses responses if the
// client compresses its requests. gRPC would then queue a compressed copy, and the memory budget could not tell when
// that copy is freed.
func sendUncompressed(ctx context.Context) {
	_ = grpc.SetSendCompressor(ctx, encoding.Identity) // it fails if the call has ended
}

// prepareLarge returns the value to pass to gRPC's SendMsg for the large response m. That is the encoding of m, or an
// empty message if m was passed directly to a [Relay]. prepareLarge takes ownership of m and of its memory
// reservation r, even if it fails.
func (s *Server) prepareLarge(ctx context.Context, m proto.Message, r *budget.Reservation) (any, error) {
	if relay := s.cfg.Relay(ctx); relay != nil {
		return m.ProtoReflect().New().Interface(), s.toGRPC(relay.Deliver(ctx, m, r))
	}
	l, err := encodeLarge(m, r)
	if err != nil {
		return nil, s.toGRPC(err)
	}
	defer l.free()
	return l.buffers(ctx), nil
}

// sendCharged sends a message that is already built, and counts its size against the memory budget until it is sent.
func (s *Server) sendCharged(stream grpc.ServerStream, a *budget.Account, m proto.Message, size int64) error {
	if size <= budget.Small {
		return stream.SendMsg(m)
	}
	prepared, err := s.prepareLarge(stream.Context(), m, a.Charge(size))
	if err != nil {
		return err
	}
	return stream.SendMsg(prepared)
}

// fit builds the response to a unary read of the range [key, end), and reserves memory for it; see [budget.Fit].
func (s *Server) fit(ctx context.Context, key, end []byte, build func(allowed int64) (needed int64, err error)) error {
	r, err := budget.Fit(ctx, func() *budget.Account { return s.Account(ctx, budget.Unary, key, end) }, build)
	holdUntilSent(ctx, r)
	return err
}

// spareMemory is a reservation that grows with a response, for as long as the budget has room to spare.
type spareMemory struct {
	account  *budget.Account
	held     *budget.Reservation // nil while the response is small
	reserved int64               // the size of held
}

// fits reports whether the response may grow to the given number of bytes.
func (m *spareMemory) fits(bytes int) bool {
	n := int64(bytes)
	if n <= max(budget.Small, m.reserved) {
		return true
	}
	n += n / 2 // so that not every key or event asks the budget
	if m.held == nil {
		if m.held = m.account.TryReserve(n); m.held == nil {
			return false
		}
	} else if !m.held.TryGrow(n) {
		return false
	}
	m.reserved = n
	return true
}

// neededBy returns the number of bytes that a read needs, if err says that the read exceeded its memory limit.
// Otherwise it returns 0 and err. These are the results that [budget.Fit] expects from its callback.
func neededBy(err error) (int64, error) {
	if tooLarge, ok := errors.AsType[*kv.SizeError](err); ok {
		return tooLarge.Bytes, nil
	}
	return 0, err
}

// measureOnly is the memory limit of a read that only finds out the size of its response.
const measureOnly = -1

// measure returns the memory that the response to r needs now.
func (s *Server) measure(ctx context.Context, r *pb.RangeRequest) (int64, error) {
	_, err := s.rangeWithin(ctx, r, measureOnly)
	return neededBy(err)
}
