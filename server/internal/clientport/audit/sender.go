package audit

import (
	"context"
	"crypto/subtle"
	"crypto/tls"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// sender says who has sent a request.
type sender struct {
	user         string
	via          string // the protocol
	addr         string
	cert, serial string // of the verified client certificate
	authority    string // the subject of the trusted certificate with which it was verified
}

// newSender identifies the client of a connection by its address and certificate. state is nil without TLS.
func newSender(via, addr string, state *tls.ConnectionState) sender {
	s := sender{via: via, addr: addr}
	if addr == "" || addr == "@" {
		s.addr = "unix"
	}
	if state != nil && len(state.VerifiedChains) > 0 {
		chain := state.VerifiedChains[0]
		s.cert, s.serial = chain[0].Subject.String(), fmt.Sprintf("%X", chain[0].SerialNumber.Bytes())
		// Record the chain's root as the authority rather than the direct issuer, because a client with the cluster
		// token issues its own certificate.
		s.authority = chain[len(chain)-1].Subject.String()
	}
	return s
}

// senderKey is the gRPC metadata key that describes the original client of a call that this process sends to itself.
// [Log.forward] appends six values under this key, and only those are used. Earlier values are ignored, because a
// client could have set them through HTTP headers.
const senderKey = "muster-audit-sender-bin"

// senderOf returns the sender of a gRPC call, leaving the user unset. It returns false for internal calls from the Lock
// and Election services, because the client's original request is audited instead.
func (l *Log) senderOf(ctx context.Context) (sender, bool) {
	if v := metadata.ValueFromIncomingContext(ctx, senderKey); len(v) >= 6 {
		if v = v[len(v)-6:]; subtle.ConstantTimeCompare([]byte(v[0]), []byte(l.secret)) == 1 {
			return sender{via: v[1], addr: v[2], cert: v[3], serial: v[4], authority: v[5]}, v[1] != ""
		}
	}
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return sender{via: "grpc"}, true
	}
	if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
		return newSender("grpc", p.Addr.String(), &info.State), true
	}
	return newSender("grpc", p.Addr.String(), nil), true
}

// forward returns the context for a gRPC call that this process sends to itself. If the call serves an HTTP request,
// the context identifies that request's client for the audit log.
func (l *Log) forward(ctx context.Context) context.Context {
	var s sender
	if r := httpRequestOf(ctx); r != nil {
		s = r.sender
		r.passedOn.Store(true)
	}
	return metadata.AppendToOutgoingContext(ctx,
		senderKey, l.secret, senderKey, s.via, senderKey, s.addr, senderKey, s.cert, senderKey, s.serial, senderKey, s.authority)
}

// DialOptions returns the options for the connection on which the gateway, the console, and the Lock and
// Election services call the gRPC server.
func (l *Log) DialOptions() []grpc.DialOption {
	if l == nil {
		return nil
	}
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, req, resp any,
			conn *grpc.ClientConn, next grpc.UnaryInvoker, opts ...grpc.CallOption,
		) error {
			err := next(l.forward(ctx), method, req, resp, conn, opts...)
			if s, ok := ctx.Value(streamKey{}).(*stream); ok && err != nil {
				s.setHiddenError(err)
			}
			return err
		}),
		grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc,
			conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption,
		) (grpc.ClientStream, error) {
			return next(l.forward(ctx), desc, conn, method, opts...)
		}),
	}
}
