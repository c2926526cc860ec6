// Package discoverytest tests whether a provider fulfils the contract of package discovery.
package discoverytest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/discovery"
)

// Subject is a provider under test, with functions that control its source of addresses.
// Each subtest uses a new Subject.
type Subject struct {
	Provider discovery.Provider
	// Self is the node's own address, which is passed to Find. Default "127.0.0.1:2380".
	Self string
	// Want are addresses that the provider must find. It may find others too.
	Want []string
	// Break makes the source fail until Mend is called. Both are nil if the source can't fail.
	Break, Mend func()
}

// Patience is how long Test waits for each event before it fails.
const Patience = time.Minute

// Test tests the subjects that setup returns. It checks that
//   - the provider finds the wanted addresses, and continues after errors;
//   - it reports either an error or valid addresses without duplicates, and never concurrently;
//   - Find returns when its context ends, without a goroutine or a report afterwards.
func Test(t *testing.T, setup func(t *testing.T) Subject) {
	for name, part := range parts {
		t.Run(name, func(t *testing.T) { part(t, setup(t)) })
	}
}

// TestInBubble is like [Test], but runs in bubbles of [testing/synctest]. It is faster, but can't
// be used for providers that use the network.
func TestInBubble(t *testing.T, setup func(t *testing.T) Subject) {
	for name, part := range parts {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { part(t, setup(t)) })
		})
	}
}

var parts = map[string]func(*testing.T, Subject){
	"String":             testString,
	"Finds":              testFinds,
	"EndsWithItsContext": testEnds,
	"EndsBeforeItBegins": testEndsAtOnce,
	"GoesOnAfterAnError": testGoesOn,
	"BeginsWithAnError":  testBeginsBroken,
	"CanBeUsedAgain":     testTwice,
}

func testString(t *testing.T, s Subject) {
	if s.Provider.String() == "" {
		t.Error("String is empty: it names the source for people")
	}
	if a, b := s.Provider.String(), s.Provider.String(); a != b {
		t.Errorf("String is %q, then %q", a, b)
	}
}

func testFinds(t *testing.T, s Subject) {
	r := start(t.Context(), t, s)
	r.untilFound(s.Want)
	r.end()
}

// testEnds checks that Find returns whenever its context is cancelled, even during a
// lookup.
func testEnds(t *testing.T, s Subject) {
	for _, after := range []time.Duration{0, time.Millisecond, 20 * time.Millisecond, 300 * time.Millisecond} {
		r := start(t.Context(), t, s)
		time.Sleep(after) // any time will do
		r.end()
	}
}

func testEndsAtOnce(t *testing.T, s Subject) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	start(ctx, t, s).end()
}

func testGoesOn(t *testing.T, s Subject) {
	if s.Break == nil {
		t.Skip("this source can't fail")
	}
	r := start(t.Context(), t, s)
	r.untilFound(s.Want)
	r.mu.Lock()
	before := r.errs
	r.mu.Unlock()
	s.Break()
	r.until("want an error from the broken source", func() bool { return r.errs > before })
	r.mend(s)
	r.end()
}

func testBeginsBroken(t *testing.T, s Subject) {
	if s.Break == nil {
		t.Skip("this source can't fail")
	}
	s.Break()
	r := start(t.Context(), t, s)
	r.until("want an error from the broken source", func() bool { return r.errs > 0 })
	r.mend(s)
	r.end()
}

// testTwice checks that Find can be called a second time, as happens when a node restarts within the same process.
func testTwice(t *testing.T, s Subject) {
	for range 2 {
		r := start(t.Context(), t, s)
		r.untilFound(s.Want)
		r.end()
	}
}
