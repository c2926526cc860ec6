package wait

import (
	"context"
	"time"
)

type pausesKey struct{}

// AllowPauses returns a context that lets background work throttle itself by pausing, up to the given total time.
func AllowPauses(ctx context.Context, total time.Duration) context.Context {
	return context.WithValue(ctx, pausesKey{}, total)
}

// PausesAllowed returns how long the work may pause in total, as set by [AllowPauses]. The default is 0.
func PausesAllowed(ctx context.Context) time.Duration {
	total, _ := ctx.Value(pausesKey{}).(time.Duration)
	return total
}
