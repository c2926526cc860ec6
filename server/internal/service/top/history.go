package top

import (
	"math"
	"math/bits"
	"time"
)

// The client load history covers five minutes, in steps of stepLength. Each step stores the totals and the heaviest
// rows. All releases must use the same stepLength and histogram buckets.
const (
	stepLength   = 2 * time.Second
	historySteps = 150
	rowsPerStep  = 96
)

// Point summarizes the requests that ended in one two-second interval.
type Point struct {
	Age  float64   `json:"age_seconds"` // relative to the newest point
	Time time.Time `json:"time"`        // the middle of the step, by the clock of the member that was asked
	Rates
	WriteLatency Latency `json:"write_latency,omitzero"`
	ReadLatency  Latency `json:"read_latency,omitzero"`
}

// Latency says how long requests took inside the members. It is zero if there were no requests.
type Latency struct {
	Median float64 `json:"p50_seconds"`
	P99    float64 `json:"p99_seconds"`
}

// step holds the statistics of one interval of stepLength: the calls that ended in it, and the clients' open resources
// at its end.
type step struct {
	number  int
	entries []Entry // never changed
	Total   Amounts `json:",omitzero"`
	latencies
}

type latencies struct {
	Writes, Reads histogram `json:",omitzero"`
}

// step returns the statistics of a past interval, or the zero value if r lacks them. r.stepsMu must be held.
func (r *Recorder) step(number int) step {
	if s := &r.steps[number%historySteps]; s.number == number {
		return *s
	}
	return step{}
}

// mergeHistories adds up the load histories of several members, oldest point first. It matches intervals by age, not by
// time, so that a wrong clock shifts a history by less than one interval. The times are those of activities[0].
func mergeHistories(activities []activity) (points []Point) {
	for age := historySteps - 1; age >= 0; age-- {
		var sum step
		found := false
		for _, a := range activities {
			if age < len(a.History) {
				found = true
				sum.Total.add(&a.History[age].Total, 1/stepLength.Seconds())
				sum.Writes.add(&a.History[age].Writes)
				sum.Reads.add(&a.History[age].Reads)
			}
		}
		if found {
			points = append(points, Point{
				Age:          float64(age) * stepLength.Seconds(),
				Time:         activities[0].newest.Add(-time.Duration(age) * stepLength).UTC(),
				Rates:        newRates(sum.Total),
				WriteLatency: sum.Writes.latency(),
				ReadLatency:  sum.Reads.latency(),
			})
		}
	}
	return points
}

// histogram counts durations. Bucket i ends at histogramUnit × √2^i. The last bucket, which ends at about 30 s, also
// counts longer durations.
type histogram [44]uint32

const histogramUnit = 10 * time.Microsecond

func (h *histogram) observe(d time.Duration) {
	n := uint64(min(max(d, 0), time.Hour) / histogramUnit)
	h[min(bits.Len64(n*n), len(h)-1)]++
}

func (h *histogram) add(other *histogram) {
	for i, n := range other {
		h[i] += n
	}
}

func (h *histogram) latency() Latency { return Latency{Median: h.quantile(0.5), P99: h.quantile(0.99)} }

// quantile returns a quantile in seconds, or 0 if h is empty. It interpolates within a bucket.
func (h *histogram) quantile(q float64) float64 {
	rank := 0.0
	for _, n := range h {
		rank += q * float64(n)
	}
	for i, n := range h {
		if n > 0 && rank <= float64(n) {
			return round(histogramUnit.Seconds() * math.Pow(math.Sqrt2, float64(i-1)+rank/float64(n)))
		}
		rank -= float64(n)
	}
	return 0
}
