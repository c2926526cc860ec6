// Package pauses lets the server throttle the scan with which a store computes its hash.
package pauses

import (
	"context"
	"time"
)

type key struct{}

// Allow returns a context that lets a store throttle a hash computation by pausing, up to the given total time.
func Allow(ctx context.Context, total time.Duration) context.Context {
	return context.WithValue(ctx, key{}, total)
}

// Allowed returns how long a hash computation may sleep in total, as set by [Allow]. The default is 0.
func Allowed(ctx context.Context) time.Duration {
	total, _ := ctx.Value(key{}).(time.Duration)
	return total
}
