package measure

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

func sleepFor(d time.Duration) Do {
	return func(ctx context.Context, _, _ int) error { return wait.Sleep(ctx, d) }
}

// The server uses one core during the operations, rests for half of the quiet period, and
// then uses one core for another three seconds.
func TestCostIncludesBackgroundWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		usage := func() (Usage, error) {
			now := time.Since(begin)
			return Usage{CPU: min(now, 5*time.Second) + min(max(now-5500*time.Millisecond, 0), 3*time.Second)}, nil
		}
		w, err := Work{Workers: 2, Ops: 10, Do: sleepFor(time.Second)}.Cost(t.Context(), time.Second, usage)
		if err != nil || w.Ops != 10 || w.Seconds != 5 || w.CPUPerOp != 800_000 {
			t.Errorf("got %+v, %v; want 10 operations in 5 s with 8 s of CPU time", w, err)
		}
	})
}

func TestWorkForADurationFinishesItsOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for duration, want := range map[time.Duration]int{0: 1, time.Millisecond: 1, 2500 * time.Millisecond: 3} {
			took, err := Work{Workers: 1, Duration: duration, Do: sleepFor(time.Second)}.Run(t.Context())
			if err != nil || !slices.Equal(took, slices.Repeat([]time.Duration{time.Second}, want)) {
				t.Errorf("in %v: got %v, %v; want %d operations of a second", duration, took, err, want)
			}
		}
	})
}

func TestWorkStopsAtTheFirstError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wrong := errors.New("wrong response")
		var calls atomic.Int64
		_, err := Work{Workers: 2, Ops: 100, Do: func(ctx context.Context, _, n int) error {
			calls.Add(1)
			if n == 3 {
				return wrong
			}
			return wait.Sleep(ctx, time.Second)
		}}.Run(t.Context())
		if err != wrong || calls.Load() > 5 {
			t.Errorf("got %v after %d calls, want the error of the fourth", err, calls.Load())
		}
	})
}

func TestSummaries(t *testing.T) {
	report := func(title, size string, peer, us []float64) *Report {
		r := &Report{Title: title, Size: size, Unit: "op", Systems: []string{"peer", "us"}, Subject: "us"}
		for system, values := range map[string][]float64{"peer": peer, "us": us} {
			for round, v := range values {
				w := Window{Ops: 20, CPUPerOp: v, P50: v, Max: v + 100, PeakRSS: int64(v) << 20}
				r.Samples = append(r.Samples, Sample{System: system, Round: round + 1, Window: w})
			}
		}
		return r
	}
	failed := report("count", "small", []float64{5}, nil)
	failed.Failed = []string{"wrong count"}
	killed := report("lists", "", []float64{5000}, nil)
	killed.Samples[0].KilledOver = 4 << 30
	var b strings.Builder
	err := errors.Join(
		WriteCosts(&b, []*Report{
			report("list", "small", []float64{10, 20, 40}, []float64{20, 20, 10}),
			failed,
			report("list", "large", []float64{2000}, []float64{200}),
		}),
		WriteLatencies(&b, []*Report{report("pause", "", []float64{1000}, []float64{120})}),
		WritePeaks(&b, []*Report{killed, report("lists", "", nil, []float64{900})}),
	)
	if err != nil {
		t.Fatal(err)
	}
	got := strings.Join(strings.Fields(b.String()), " ")
	for _, want := range []string{
		"list small op 20 20 1.000x (0.250 to 2.000) list large op 2000 100.0x 200 10.0x 0.100x count small op 5 - -",
		"failed: wrong count",
		"us 20 120 220", "us/peer 0.120x 0.200x",
		"peer 1 over 4 GiB", "us 1 900 MiB 20 0",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("no %q in\n%s", want, b.String())
		}
	}
}

func TestSampledMemoryIsTheMeanOverTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		mean := SampleRSS(func() (Usage, error) {
			if time.Since(begin) > 9*time.Second {
				return Usage{RSS: 100}, nil
			}
			return Usage{RSS: 1000}, nil
		})
		time.Sleep(9500 * time.Millisecond)
		if got, err := mean(); got.RSS != 910 || err != nil {
			t.Errorf("got %d, %v; want 910", got.RSS, err)
		}
	})
}
