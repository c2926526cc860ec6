// Package pauses lets the server throttle the scan with which a store computes its hash.
package pauses

import (
	"context"
	"time"
)

type key struct{}

// Allow returns a context that lets a store throttle a hash computation, by sleeping for up to total in all.
func Allow(ctx context.Context, total time.Duration) context.Context {
	return context.WithValue(ctx, key{}, total)
}

// Allowed returns the time that was passed to [Allow], or 0.
func Allowed(ctx context.Context) time.Duration {
	total, _ := ctx.Value(key{}).(time.Duration)
	return total
}
