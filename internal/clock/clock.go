// Package clock provides a member's wall clock, which a test can set to a wrong time.
//
// The wall clock is for times that leave the process or come from outside: the time stamps of commands,
// backups and audit records, and the validity of certificates and tokens. Durations and deadlines use
// package time, so that they stay right when the wall clock jumps. The two kinds must not be compared.
package clock

import (
	"context"
	"time"
)

// Clock returns the wall time. A nil Clock is the clock of the operating system.
type Clock func() time.Time

// Now returns the wall time.
func (c Clock) Now() time.Time {
	if c == nil {
		return time.Now()
	}
	return c()
}

type contextKey struct{}

// NewContext returns a context that carries c. A member that is started with it uses c.
func NewContext(ctx context.Context, c Clock) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// FromContext returns the clock that ctx carries, or nil.
func FromContext(ctx context.Context) Clock {
	c, _ := ctx.Value(contextKey{}).(Clock)
	return c
}
