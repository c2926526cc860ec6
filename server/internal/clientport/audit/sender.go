package audit

import (
	"context"
	"crypto/tls"
	"fmt"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/server/internal/clientport/gateway"
)

// newSender identifies the client of a connection by its address and certificate. state is nil without TLS.
func newSender(via, addr string, state *tls.ConnectionState) gateway.Sender {
	s := gateway.Sender{Via: via, Addr: addr}
	if addr == "" || addr == "@" {
		s.Addr = "unix"
	}
	if state != nil && len(state.VerifiedChains) > 0 {
		chain := state.VerifiedChains[0]
		s.Cert, s.Serial = chain[0].Subject.String(), fmt.Sprintf("%X", chain[0].SerialNumber.Bytes())
		// Record the chain's root as the authority rather than the direct issuer, because a client with the cluster
		// token issues its own certificate.
		s.Authority = chain[len(chain)-1].Subject.String()
	}
	return s
}

// senderOf returns the sender of a gRPC call. It returns false for internal calls from the Lock and Election services,
// because the client's original request is audited instead.
func senderOf(ctx context.Context) (gateway.Sender, bool) {
	if o := gateway.ReceivedOrigin(ctx); o != nil {
		return o.Sender, o.Sender.Via != ""
	}
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return gateway.Sender{Via: "grpc"}, true
	}
	if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
		return newSender("grpc", p.Addr.String(), &info.State), true
	}
	return newSender("grpc", p.Addr.String(), nil), true
}
