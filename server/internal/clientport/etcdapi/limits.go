package etcdapi

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/elements"
	"github.com/musterhq/muster/internal/wording"
	"github.com/musterhq/muster/server/internal/clientport/route"
)

// This file has the limits on one request, and on what clients keep open. A test compares them with the table in
// docs/reference/limits.md.
const (
	// minMaxElements is the limit on the elements of a request, unless Config.MaxTxnOps or Config.MaxRequestBytes is
	// raised. It admits the largest transaction of two levels that etcd admits by default.
	minMaxElements = 32 << 10
	// txnLists is the number of lists in a transaction, each of which may have Config.MaxTxnOps entries.
	txnLists = 3
	// elementsPerTxnOp covers these lists, and leaves room for nested transactions.
	elementsPerTxnOp = 8

	// MemoryPerWatch is the memory of a member for each watch that it admits by default.
	MemoryPerWatch = 4 << 10
	// MemoryPerStream is the memory of a member for each stream that it admits by default.
	MemoryPerStream = 128 << 10
	// assumedMemory stands in for the memory of a member that has no memory limit.
	assumedMemory = 16 << 30
	// DefaultMaxWatches is the limit on watches for a member that has no memory limit.
	DefaultMaxWatches = assumedMemory / MemoryPerWatch
	// DefaultMaxStreams is the limit on streams for a member that has no memory limit.
	DefaultMaxStreams = assumedMemory / MemoryPerStream

	watchKeyBytes      = 512      // a watch counts once more for each watchKeyBytes of its key and range end
	streamRequestBytes = 16 << 10 // a stream counts once more for each streamRequestBytes of its metadata and request

	// minTxnResponseBytes is the least memory that the response to a transaction may need; see responseLimit.
	minTxnResponseBytes = 64 << 20
	// maxRevisits limits the work of a transaction with many ranges; see checkRevisits.
	maxRevisits = 4 << 20
)

// MaxElements returns the limit on the elements of a request: the entries of all its lists.
func (s *Server) MaxElements() int {
	forBytes := s.cfg.MaxRequestBytes / (DefaultMaxRequestBytes / minMaxElements)
	return max(minMaxElements, forBytes, elementsPerTxnOp*min(s.cfg.MaxTxnOps, s.MaxMessageBytes()))
}

// ElementsError returns the gRPC error for a request that package elements has refused with err. Its code must not be
// Internal, gRPC's code for a message that can't be decoded: etcd's Go client would reopen a watch stream without a pause.
func (s *Server) ElementsError(req any, err error) error {
	tooMany, counted := errors.AsType[elements.TooManyError](err)
	if _, isTxn := req.(*pb.TxnRequest); !isTxn || !counted {
		return status.Errorf(codes.InvalidArgument, "muster: %v", err)
	}
	if tooMany.Outermost/txnLists > s.cfg.MaxTxnOps { // etcd refuses it too, and clients know its error
		return rpctypes.ErrGRPCTooManyOps
	}
	return status.Error(codes.InvalidArgument, wording.Sprintf("muster: %v: split the transaction, or raise {--max-request-bytes}", err))
}

// limitStreams refuses a stream beyond [Config.MaxStreams]. A call of Lock or Campaign counts as a stream, because it may
// wait for ever. release is nil for other calls.
func (s *Server) limitStreams(a *admission) (release func(), _ error) {
	switch {
	case route.WaitsForLock(a.method):
		return s.takeStream(a.ctx, copies*proto.Size(a.req.(proto.Message)))
	case a.kind == streamCall && !a.exempt:
		return s.takeStream(a.ctx, 0)
	}
	return nil, nil
}

// takeStream counts a stream that keeps the given number of bytes besides its metadata.
//
// The code of the refusal is not Unavailable, after which etcd's Go client would try a watch again ten times a second
// and never tell its caller. After ResourceExhausted it ends the watch with the error, and repeats a keep-alive
// after half a second at the next endpoint.
func (s *Server) takeStream(ctx context.Context, bytes int) (release func(), _ error) {
	md, _ := metadata.FromIncomingContext(ctx)
	for key, values := range md {
		for _, v := range values {
			bytes += len(key) + len(v)
		}
	}
	host, n := s.hostOf(ctx), 1+bytes/streamRequestBytes
	if s.cfg.Relay(ctx) != nil {
		n *= 2 // the gateway has an HTTP request and a gRPC client stream for it
	}
	if !s.streamCount.Take(host, n) {
		return nil, s.limitReached(host, wording.Sprintf("too many streams on this member: {--max-streams} is %d", s.cfg.MaxStreams))
	}
	return func() { s.streamCount.Release(host, n) }, nil
}

// takeWatch counts a new watch of the stream, and returns how many times it counts.
func (ws *watchStream) takeWatch(key, end []byte) (n int, _ error) {
	n = 1 + (len(key)+len(end))/watchKeyBytes
	if !ws.watchCount.Take(ws.host, n) {
		return 0, ws.limitReached(ws.host, wording.Sprintf("too many watches on this member: {--max-watches} is %d", ws.cfg.MaxWatches))
	}
	ws.counted += n
	return n, nil
}

// releaseWatches undoes takeWatch.
func (ws *watchStream) releaseWatches(n int) {
	ws.watchCount.Release(ws.host, n)
	ws.counted -= n
}

// limitReached returns the error for a stream or a watch that a limit forbids, and occasionally logs it.
func (s *Server) limitReached(host, cause string) error {
	s.limitLines.Do(func() { s.cfg.Log.Warn("refused a client because of a limit", "cause", cause, "host", host) })
	return status.Error(codes.ResourceExhausted, "muster: "+cause)
}
