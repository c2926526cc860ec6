package access

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/server/internal/clientport/route"
)

// A client certificate is checked when a request arrives. While the request then waits for the member to catch up, the
// member may learn that the certificate is no longer valid. So this file checks the certificate again.

// maxStaleness is the maximum age of this member's last read index when it accepts a write from a client with a
// certificate. It limits how long a revoked certificate can still write: the state machine checks the user of a
// write, but not the certificate.
const maxStaleness = time.Second

// Confirm checks the client certificate of an admitted request again, and returns a gRPC error if it is no longer
// valid. The caller must first wait until this member has caught up as far as rule requires. ctx must carry the
// client's gRPC peer information.
func (g *Gate) Confirm(ctx context.Context, rule route.Rule) error {
	// A stale member must catch up before accepting a write, to learn of revoked certificates. Root-only requests are
	// exempt: they have either waited for a read index already, or must work without a quorum.
	isWrite := rule.Audit == route.Change && (rule.Permission == route.ByRequest || rule.Permission == route.User)
	return g.confirm(ctx, rule, isWrite)
}

// confirm checks the client certificate again. If needsQuorum is set, it first lets a stale member catch up.
func (g *Gate) confirm(ctx context.Context, rule route.Rule, needsQuorum bool) error {
	if g == nil || rule.Permission == route.Public {
		return nil
	}
	_, state, err := g.connectionOf(ctx)
	if err != nil || state == nil || len(state.VerifiedChains) == 0 {
		return err
	}
	if needsQuorum {
		if err := g.syncIfStale(ctx); err != nil {
			return err
		}
	}
	return g.checkCertificate(ctx, state.VerifiedChains)
}

// syncIfStale waits until this member has applied everything that was committed more than maxStaleness ago.
func (g *Gate) syncIfStale(ctx context.Context) error {
	if last := g.synced.Load(); last != nil && time.Since(*last) < maxStaleness {
		return nil
	}
	start := time.Now()
	err := g.Users.SyncUsers(ctx)
	if err == nil {
		g.synced.Store(&start)
	}
	return err
}

// ConfirmOptions returns interceptors that run [Gate.Confirm] on gRPC calls. They must be installed after the etcd
// API's interceptors. A unary read is checked again after its handler returns, since it may have waited for a read
// index.
func (g *Gate) ConfirmOptions() []grpc.ServerOption {
	if g == nil {
		return nil
	}
	return []grpc.ServerOption{grpc.ChainUnaryInterceptor(g.confirmUnary), grpc.ChainStreamInterceptor(g.confirmStream)}
}

func (g *Gate) confirmUnary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	rule := route.OfRPC(info.FullMethod, req)
	if err := g.Confirm(ctx, rule); err != nil {
		return nil, err
	}
	resp, err := next(ctx, req)
	if rule.Audit == route.Read {
		if err := g.Confirm(ctx, rule); err != nil {
			return nil, err
		}
	}
	return resp, err
}

func (g *Gate) confirmStream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	rule := route.OfRPC(info.FullMethod, nil)
	if err := g.Confirm(stream.Context(), rule); err != nil {
		return err
	}
	if info.IsClientStream {
		return next(srv, stream)
	}
	return next(srv, confirmedStream{stream, g, rule})
}

// confirmedStream checks the client certificate again when the request of a server-streaming call arrives.
type confirmedStream struct {
	grpc.ServerStream
	gate *Gate
	rule route.Rule
}

// RecvMsg implements grpc.ServerStream.
func (s confirmedStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	r, isRange := m.(*pb.RangeRequest)
	return s.gate.confirm(s.Context(), s.rule, isRange && !r.GetSerializable())
}
