package top

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/wait"
)

// Source provides the server state that a [Recorder] samples at the end of each recording interval.
type Source interface {
	// HasLease reports whether the lease with the given ID exists.
	HasLease(id int64) bool
	// EachInFlight reports to visit the memory held by in-flight requests and responses. It may visit a client many
	// times.
	EachInFlight(visit func(c Client, bytes int64))
}

// Recorder records the load that each client puts on one member. Its methods may be called concurrently.
type Recorder struct {
	source Source
	epoch  time.Time // steps are numbered from here
	held   holdings

	mu      sync.Mutex // calls wait for it
	current table
	latency latencies

	stepsMu  sync.Mutex         // is locked before the other mutexes
	number   int                // of the current step
	previous []Entry            // the calls of the step before it, in full detail
	steps    [historySteps]step // a ring of the steps that have ended
}

// NewRecorder returns an empty Recorder. It keeps a history while its [Service] runs.
func NewRecorder(source Source) *Recorder {
	// Align the intervals to the wall clock, so that they match across members. Avoid Time.Truncate, which strips the
	// monotonic clock reading.
	now := time.Now()
	return &Recorder{
		source: source,
		epoch:  now.Add(-time.Duration(now.UnixNano()) % stepLength),
		held:   holdings{byClient: map[Client]map[heldKind]*Holding{}, leases: map[int64]*Holding{}},
	}
}

// Record adds e to the statistics of its client. took is the latency of the call. If the call has failed or was
// refused, its reads and writes are not counted. Record may change e, and keeps no reference to it.
func (r *Recorder) Record(e *Entry, took time.Duration) {
	e.truncate()
	a := &e.Amounts
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case a[Refusals] > 0: // quick refusals would hide the latency of the calls that are served
	case a[Writes] > 0:
		r.latency.Writes.observe(took)
	case a[Reads] > 0:
		r.latency.Reads.observe(took)
	}
	if a[Failures]+a[Refusals] > 0 {
		a[Writes], a[Reads], a[History] = 0, 0, 0
	}
	r.current.add(e, 1)
}

// run starts a new recording interval every stepLength, until ctx ends.
func (r *Recorder) run(ctx context.Context) {
	for wait.Sleep(ctx, stepLength-time.Since(r.epoch)%stepLength) == nil {
		r.stepsMu.Lock()
		r.advance()
		r.stepsMu.Unlock()
	}
}

// advance ends the recording interval if its time is over, and returns the time since r.epoch. r.stepsMu must be held.
func (r *Recorder) advance() (now time.Duration) {
	now = time.Since(r.epoch)
	number := int(now / stepLength)
	if number == r.number {
		return now
	}
	r.mu.Lock()
	ended, latency := r.current, r.latency
	r.current, r.latency = table{}, latencies{}
	r.mu.Unlock()

	if r.previous = nil; number == r.number+1 { // otherwise the process was suspended
		r.previous = ended.entries()
	}
	ended.addAll(r.heldNow(), stepLength.Seconds())
	ended.shrink(rowsPerStep)
	r.steps[r.number%historySteps] = step{r.number, ended.entries(), ended.total, latency}
	r.number = number
	return now
}

// period selects the recording intervals that a [Report] covers. It uses ages instead of times, because the members'
// clocks may differ. The zero value selects the current interval and the one before it.
type period struct {
	Age   time.Duration // of a moment in the newest step
	Steps int
}

// activity is the client load that one member has recorded. Members send it to each other as JSON.
type activity struct {
	AllCalls bool // always true; release 0.6.0 reports a member without it as outdated
	// Seconds is the length of the period that Total and Usages cover. Dividing any amount by Seconds gives its
	// average. To allow that, gauges such as the number of open watches are stored multiplied by Seconds.
	Seconds float64
	Total   Amounts
	Usages  []usage
	History []step // the completed steps, newest first

	newest time.Time // the middle of History[0]
}

// gap explains why the member's statistics are incomplete for the period p, or returns "" if they are complete.
func (a *activity) gap(p period) string {
	has := time.Duration(len(a.History)) * stepLength
	if len(a.History) < historySteps && has < p.Age+time.Duration(p.Steps-2)*stepLength {
		return fmt.Sprintf("before its start %v ago", has)
	}
	return ""
}

// usage is the form in which members exchange an [Entry].
type usage struct {
	User, Host, Key []byte `json:",omitempty"`
	Method, Cause   string `json:",omitempty"`
	Range           bool   `json:",omitempty"`
	Amounts         Amounts
}

// activity returns a copy of the usage statistics for period p.
func (r *Recorder) activity(p period) activity {
	r.stepsMu.Lock()
	defer r.stepsMu.Unlock()
	now := r.advance()
	a := activity{AllCalls: true, newest: time.Now().Add(-now%stepLength - stepLength/2).Round(time.Second)}
	for age := range min(r.number, historySteps) {
		a.History = append(a.History, r.step(r.number-1-age))
	}
	var sum table
	if p.Steps == 0 {
		r.mu.Lock()
		current := r.current.entries()
		r.mu.Unlock()
		a.Seconds = (stepLength + now%stepLength).Seconds()
		sum.addAll(r.heldNow(), a.Seconds)
		sum.addAll(r.previous, 1)
		sum.addAll(current, 1)
	} else {
		a.Seconds = float64(max(1, min(p.Steps, r.number))) * stepLength.Seconds()
		newest := min(int((now-p.Age)/stepLength), r.number-1)
		for n := newest; now >= p.Age && n >= 0 && n > newest-min(p.Steps, historySteps); n-- {
			sum.addAll(r.step(n).entries, 1)
		}
	}
	a.Total = sum.total
	for _, e := range sum.entries() {
		a.Usages = append(a.Usages, usage{[]byte(e.User), []byte(e.Host), []byte(e.Key), e.Method, e.Cause, e.Range, e.Amounts})
	}
	return a
}
