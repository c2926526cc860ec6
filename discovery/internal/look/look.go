// Package look contains code that the discovery providers share: it repeats lookups with
// increasing pauses, and checks and reports their results.
package look

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/musterhq/muster/internal/address"
	"github.com/musterhq/muster/internal/wait"
)

// Pace configures the backoff between lookups. The delay starts at Min, doubles up to Max, and resets when the result
// changes. A jitter of ±25% keeps nodes that started together from polling in lockstep.
type Pace struct {
	Min, Max time.Duration
}

// WithDefaults returns p with its zero fields taken from def. It raises Max to at least
// Min.
func (p Pace) WithDefaults(def Pace) Pace {
	if p.Min <= 0 {
		p.Min = def.Min
	}
	if p.Max <= 0 {
		p.Max = def.Max
	}
	p.Max = max(p.Max, p.Min)
	return p
}

// Report is the type of the function that a provider's Find calls.
type Report func(addrs []string, err error)

// Repeat runs the lookup function periodically until ctx ends, and reports each result.
func (p Pace) Repeat(ctx context.Context, report Report, look func(context.Context) ([]string, error)) {
	var last Result
	pause := p.Min
	for ctx.Err() == nil {
		addrs, err := look(ctx)
		if ctx.Err() != nil {
			return // an error may be due to the end of ctx
		}
		now := Found(addrs, err)
		now.Report(report)
		pause = wait.Backoff(pause, p.Min, p.Max)
		if !now.similar(last) {
			pause = p.Min
		}
		last = now
		Pause(ctx, pause)
	}
}

// Pause waits for a random time between 3/4 and 5/4 of d, or until ctx ends.
func Pause(ctx context.Context, d time.Duration) {
	_ = wait.Sleep(ctx, d*3/4+rand.N(d/2+1)) // the caller checks ctx
}

// Result holds the addresses and the error of one lookup.
type Result struct {
	addrs []string // sorted, no duplicates, each host:port
	err   error
	valid bool // false for the zero value
}

// Found returns a Result with the valid addresses, sorted and without duplicates. Invalid
// addresses are added to the error.
func Found(addrs []string, err error) Result {
	f := Result{valid: true}
	errs := []error{err}
	for _, a := range addrs {
		plain, bad := Addr(a)
		if bad != nil {
			errs = append(errs, bad)
			continue
		}
		f.addrs = append(f.addrs, plain)
	}
	slices.Sort(f.addrs)
	f.addrs = slices.Compact(f.addrs)
	f.err = errors.Join(errs...)
	return f
}

// Report passes the lookup's addresses to the report callback, and then its error, if any, in a second call. If the
// lookup failed and found no addresses, only the error is passed.
func (f Result) Report(report Report) {
	if len(f.addrs) > 0 || f.err == nil {
		report(f.addrs, nil)
	}
	if f.err != nil {
		report(nil, f.err)
	}
}

// Equal reports whether f and g have the same addresses and the same error text.
func (f Result) Equal(g Result) bool {
	return f.similar(g) && (f.err == nil || f.err.Error() == g.err.Error())
}

// similar reports whether f and g have the same addresses, and both or neither have an error. It
// ignores error texts, because some contain a port number that changes each time.
func (f Result) similar(g Result) bool {
	return f.valid == g.valid && slices.Equal(f.addrs, g.addrs) && (f.err == nil) == (g.err == nil)
}

// Addr normalizes a peer address to host:port. It accepts the syntax of [address.Parse].
func Addr(written string) (string, error) {
	a, err := address.Parse(written)
	if err != nil {
		return "", fmt.Errorf("%q %w", written, err)
	}
	if address.Unspecified(a.Host) {
		return "", fmt.Errorf("%q names no host that can be reached", written)
	}
	if _, err := Port(a.Port); err != nil {
		return "", fmt.Errorf("%q: %w", written, err)
	}
	return a.String(), nil
}

// Port parses the number of a TCP port, 1 to 65535.
func Port(s string) (uint16, error) {
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("port %q is not a number from 1 to 65535", s)
	}
	return uint16(n), nil
}
