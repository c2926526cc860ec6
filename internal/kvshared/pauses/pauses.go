// Package pauses lets the server tell a store that a hash is background work, which may pause for other requests.
package pauses

import (
	"context"
	"time"
)

type key struct{}

// Allow returns a context with which a hash may pause for the given time in total.
func Allow(ctx context.Context, total time.Duration) context.Context {
	return context.WithValue(ctx, key{}, total)
}

// Allowed returns the time that was passed to [Allow], or 0.
func Allowed(ctx context.Context) time.Duration {
	total, _ := ctx.Value(key{}).(time.Duration)
	return total
}
