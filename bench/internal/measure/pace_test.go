package measure

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// A closed loop would see the pause in only one operation of each worker.
func TestPaceCountsAPauseInAllOperationsThatWereDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin, failed := time.Now(), false
		w, err := Pace{PerSecond: 1000, Workers: 4, Timeout: time.Minute}.Run(t.Context(), func(_ context.Context, _, n int) error {
			if n == 7 && !failed {
				failed = true
				return errors.New("no leader")
			}
			if since := time.Since(begin); since >= 5*time.Second && since < 6*time.Second {
				time.Sleep(6*time.Second - since)
			}
			return nil
		}, func(ctx context.Context) error { return wait.Sleep(ctx, 10*time.Second-time.Microsecond) })
		if err != nil {
			t.Fatal(err)
		}
		if w.Ops != 10000 || w.Max != 1000 || w.P999 != 990 || w.P99 != 900 || w.P50 != 0 || int(w.PerSecond) != 1000 {
			t.Errorf("got %+v, want 10000 operations, of which 1000 took 1 to 1000 ms", w)
		}
		if w.Errors != 1 || w.FirstError != "no leader" {
			t.Errorf("got %d errors, the first %q, want the one that was retried", w.Errors, w.FirstError)
		}
	})
}

func TestPaceFailsIfAnOperationNeverSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		broken := errors.New("broken")
		_, err := Pace{PerSecond: 10, Workers: 2, Timeout: time.Second}.Run(t.Context(),
			func(context.Context, int, int) error { return broken },
			func(ctx context.Context) error { return wait.Sleep(ctx, time.Hour) })
		if !errors.Is(err, broken) {
			t.Errorf("got %v, want %v", err, broken)
		}
	})
}
