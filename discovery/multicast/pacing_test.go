package multicast

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/discovery/internal/look"
)

// TestQuestionsAreAsRareAsTheRFCWants: section 5.2 of RFC 6762 says when a question
// may be asked again.
func TestQuestionsAreAsRareAsTheRFCWants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
		defer cancel()
		start := time.Now()
		var asked []time.Time
		repeat(ctx, look.Pace{Min: time.Second, Max: time.Hour}, func() bool { return false }, func() time.Time {
			asked = append(asked, time.Now())
			time.Sleep(time.Second) // as long as answers are waited for
			return asked[len(asked)-1]
		})
		if first := asked[0].Sub(start); first < 20*time.Millisecond || first > 120*time.Millisecond {
			t.Errorf("the first question came after %v", first)
		}
		least := time.Second
		for i := 1; i < len(asked); i++ {
			pause := asked[i].Sub(asked[i-1])
			if pause < least || pause > 2*time.Hour {
				t.Errorf("pause %d: %v, want at least %v", i, pause, least)
			}
			least = min(2*pause, time.Hour)
		}
		if len(asked) < 24 {
			t.Errorf("%d questions in a day", len(asked))
		}
	})
}

// TestAnotherNetworkIsAskedSoon: as at the start, and so after a failure.
func TestAnotherNetworkIsAskedSoon(t *testing.T) {
	for _, sent := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			plugged := time.Now().Add(10 * time.Hour)
			known := false
			changed := func() bool { return !known && time.Now().After(plugged) }
			repeat(ctx, look.Pace{Min: time.Second, Max: time.Hour}, changed, func() time.Time {
				if late := time.Since(plugged); late > 0 {
					if late > linksInterval+200*time.Millisecond {
						t.Errorf("asked %v after the change", late)
					}
					known = true
					cancel()
				}
				if !sent {
					return time.Time{}
				}
				return time.Now()
			})
		})
	}
}
