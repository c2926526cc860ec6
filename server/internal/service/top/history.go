package top

import (
	"math"
	"math/bits"
	"time"
)

// The history has the totals and the heaviest rows of the last five minutes. Members of different releases must agree
// on stepLength, and on the buckets of a histogram.
const (
	stepLength   = 2 * time.Second
	historySteps = 150
	rowsPerStep  = 96
)

// Point describes the requests that ended in one step of the history.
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

// step holds the calls that ended within one stepLength, and what the clients held at its end.
type step struct {
	number  int
	entries []Entry // never changed
	Total   Amounts `json:",omitzero"`
	latencies
}

type latencies struct {
	Writes, Reads histogram `json:",omitzero"`
}

// step returns a step that has ended, or the zero step if r doesn't have it. r.stepsMu must be held.
func (r *Recorder) step(number int) step {
	if s := &r.steps[number%historySteps]; s.number == number {
		return *s
	}
	return step{}
}

// mergeHistories adds up the histories of several members, and returns the oldest point first. It matches steps by
// their age, so that a wrong clock shifts a member's history by less than one step. The times are those of the first
// activity.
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
