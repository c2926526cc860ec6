package adminapi

import (
	"context"

	"github.com/musterhq/muster/internal/private"
)

type callerKey struct{}

// WithCaller returns a context for a request that c has sent, as the program has authenticated it.
func WithCaller(ctx context.Context, c private.Caller) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// CallerOf returns the caller that [WithCaller] has added to ctx. If there is none, ok is false.
func CallerOf(ctx context.Context) (c private.Caller, ok bool) {
	c, ok = ctx.Value(callerKey{}).(private.Caller)
	return c, ok
}

// ProofHeader is the header in which a client without TLS sends the result of [private.ProveToken] for the body of its
// request. The proof gives no permission. It only shows that the caller knows a cluster token, and so is not
// anonymous: certificates and tokens that anonymous callers obtain are revoked when anonymous access ends. The
// program checks it with [private.Authority.ProvenToken]; see [private.Caller].
const ProofHeader = "Muster-Token-Proof"
