package soak

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	minDuration       = 40 * time.Minute // caches and the history of ReplicaSets must fill in the first quarter
	minSamples        = 30               // in a quarter
	minLogCompactions = 8                // of two members together
)

// ErrTooShort means that a run has passed all checks except that of growth, for which it was too short.
var ErrTooShort = fmt.Errorf("the run is too short to judge growth, which takes %v", minDuration)

// Check returns an error if the run has failed, or if a quantity of muster has grown faster than the data by more than
// its tolerance. etcd's quantities are only there for comparison.
func (r Run) Check() error {
	switch {
	case r.Failed != "":
		return errors.New(r.Failed)
	case r.System != "muster":
		return nil
	case r.Duration < minDuration:
		return ErrTooShort
	case min(len(r.quarter(2, Data)), len(r.quarter(4, Data))) < minSamples:
		return fmt.Errorf("a quarter of the run has fewer than %d samples", minSamples)
	}
	var errs []error
	if n := r.Samples[len(r.Samples)-1].LogCompactions; n < minLogCompactions {
		errs = append(errs, fmt.Errorf("the logs were compacted %.0f times, want at least %d", n, minLogCompactions))
	}
	dataBefore, dataAfter := r.Levels(Data)
	for _, q := range Quantities {
		before, after := r.Levels(q)
		if allowed := max(1, dataAfter/dataBefore) * (1 + q.Tolerance); after/before > allowed {
			errs = append(errs, fmt.Errorf("%s: grew from %.1f to %.1f, above the limit of %.1f",
				q.Name, before, after, before*allowed))
		}
	}
	return errors.Join(errs...)
}

// Levels returns the medians of q in the second and in the last quarter of the run, or 0 for a quarter without samples.
// The first quarter is the warm-up. A quarter spans several compactions and faults, so neither their cycles nor their
// peaks move its median much.
func (r Run) Levels(q Quantity) (before, after float64) {
	median := func(values []float64) float64 {
		if len(values) == 0 {
			return 0
		}
		slices.Sort(values)
		return values[len(values)/2]
	}
	return median(r.quarter(2, q)), median(r.quarter(4, q))
}

// quarter returns the values of q in quarter n of the run, from 1 to 4.
func (r Run) quarter(n int, q Quantity) (values []float64) {
	for _, s := range r.Samples {
		if int(4*s.At/r.Duration) == n-1 {
			values = append(values, q.Of(s))
		}
	}
	return values
}
