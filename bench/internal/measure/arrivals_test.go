package measure

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// The system stalls for two of ten seconds. Operations of the first second time out, and the others are late.
func TestArrivalsKeepTheirRateWhileTheSystemStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resumes := time.Now().Add(7 * time.Second)
		a := Arrivals{PerSecond: 100, Timeout: time.Second + time.Millisecond, Sleep: time.Sleep}
		w, err := a.Run(t.Context(), func(ctx context.Context, n int) error {
			if n < 500 {
				return nil
			}
			return wait.Sleep(ctx, time.Until(resumes))
		}, For(10*time.Second))
		if err != nil || w.Ops != 900 || Failed.Of(w) != 10 || w.P50 != 0 || w.Max != 1000 || w.Seconds != 10 {
			t.Errorf("got %+v, %v; want 100 failures, and 900 operations of up to 1000 ms", w, err)
		}
	})
}
