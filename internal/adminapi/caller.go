package adminapi

import (
	"context"
	"crypto/x509"
)

// Caller is the sender of a request, as the program has authenticated it. The zero Caller has shown no credentials.
type Caller struct {
	User        string            // while authentication is disabled: "", unless the certificate's user has the role root
	Certificate *x509.Certificate // the verified client certificate, or nil
	TokenID     string            // of the token that the request has proven; see [ProofHeader]
}

type callerKey struct{}

// WithCaller returns a context for a request that c has sent.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller that [WithCaller] has added to ctx. If there is none, ok is false.
func CallerOf(ctx context.Context) (c Caller, ok bool) {
	c, ok = ctx.Value(callerKey{}).(Caller)
	return c, ok
}

// ProofHeader is the header in which a client without TLS sends the result of [private.ProveToken] for the body of its
// request. The proof gives no permission. It only shows that the caller knows a cluster token, and so is not
// anonymous: certificates and tokens that anonymous callers obtain are revoked when anonymous access ends. The
// program checks it with [private.Authority.ProvenToken]; see [Caller].
const ProofHeader = "Muster-Token-Proof"
