package top

import (
	"math"
	"math/bits"
	"time"
)

// The history has the totals of the last five minutes. Members of different releases must agree on stepLength, and
// on the buckets of a histogram.
const (
	stepLength   = 2 * time.Second
	historySteps = 150
)

// Point describes the requests that ended in one step of the history.
type Point struct {
	Age float64 `json:"age_seconds"` // relative to the newest point
	Rates
	WriteLatency Latency `json:"write_latency,omitzero"`
	ReadLatency  Latency `json:"read_latency,omitzero"`
}

// Latency says how long requests took inside the members. It is zero if there were no requests.
type Latency struct {
	Median float64 `json:"p50_seconds"`
	P99    float64 `json:"p99_seconds"`
}

// step holds the totals and latencies of the requests that ended within one stepLength.
type step struct {
	number        int
	Total         amounts   `json:",omitzero"`
	Writes, Reads histogram `json:",omitzero"`
}

// step returns the slot for a step, and empties it if it holds an earlier step. r.mu must be held.
func (r *Recorder) step(number int) *step {
	s := &r.steps[number%len(r.steps)]
	if s.number < number {
		*s = step{number: number}
	}
	return s
}

// history returns the steps that have ended at the time now, newest first.
func (r *Recorder) history(now time.Duration) []step {
	current := int(now / stepLength)
	steps := make([]step, min(current, historySteps))
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range steps {
		steps[i] = *r.step(current - 1 - i)
	}
	return steps
}

// mergeHistories adds up the histories of several members, and returns the oldest point first. It matches steps by
// their age, so that a wrong clock shifts a member's history by less than one step.
func mergeHistories(activities []activity) (points []Point) {
	for age := historySteps - 1; age >= 0; age-- {
		var sum step
		found := false
		for _, a := range activities {
			if age < len(a.History) {
				found = true
				sum.Total.add(a.History[age].Total, 1/stepLength.Seconds())
				sum.Writes.add(&a.History[age].Writes)
				sum.Reads.add(&a.History[age].Reads)
			}
		}
		if found {
			points = append(points, Point{
				Age:          float64(age) * stepLength.Seconds(),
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
