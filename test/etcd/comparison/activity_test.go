package comparison

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

// What all clients have in common.
const (
	workers        = 6                      // each sends small requests, and holds a watch, a lease and a lock
	pace           = 200 * time.Millisecond // the pause between two requests of a worker
	requestTimeout = 10 * time.Second       // longer than the servers' own, so that their errors show
	leaseTTL       = 12                     // in seconds
)

// An activity is one thing that a client does, such as the watch of its third worker.
type activity struct {
	client string
	name   string // a key of activityKinds, a space, and any name
}

func (a activity) kind() string {
	kind, _, _ := strings.Cut(a.name, " ")
	return kind
}

// activityKinds describes each kind of activity.
var activityKinds = map[string]struct {
	measure string // counts its failures
	repeats bool   // it succeeds again and again while the cluster is healthy
}{
	"request":  {"failed requests", true},
	"burst":    {"failures in bursts", false},
	"watch":    {"ended watches", true},
	"stream":   {"reopened watch streams", false},
	"renewal":  {"failed renewals", true},
	"lease":    {"lost leases", false},
	"lock":     {"lost locks", false},
	"election": {"lost elections", false},
	"wait":     {"ended waits for a lock or an election", false},
}

// activities holds what the clients of a trial have reported.
type activities struct {
	mu        sync.Mutex
	succeeded map[activity]time.Time // the last success of each activity that repeats
	counted   map[[2]string]bool     // by activity and measure, since the last event
	requests  int                    // that the clients have sent, not counting the retries of their libraries
}

// report records the outcome of an activity. An empty failure means success.
//
// An activity counts each error at most once for each event. How often it meets the error depends on how long an
// election or a restart takes, and so on the machine.
func (r *trial) report(a activity, failure string) {
	if r.ctx.Err() != nil {
		return
	}
	s, kind := &r.activities, activityKinds[a.kind()]
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.client != kubernetes && (a.kind() == "request" || a.kind() == "burst") || a.client == python && a.kind() == "renewal" {
		s.requests++
	}
	if failure == "" {
		if kind.repeats {
			s.succeeded[a] = time.Now()
		}
		return
	}
	total := a.client + ": " + kind.measure
	for _, measure := range []string{total, total + ": " + simplify(failure)} {
		if key := [2]string{a.name, measure}; !s.counted[key] {
			s.counted[key] = true
			r.add(measure, 1)
		}
	}
}

// beginEvent lets each activity count its errors anew.
func (r *trial) beginEvent() {
	r.activities.mu.Lock()
	defer r.activities.mu.Unlock()
	clear(r.activities.counted)
}

// settle waits until each activity that repeats has succeeded again. It counts those that don't.
func (r *trial) settle() {
	s, begin := &r.activities, time.Now()
	var stuck []activity
	_ = eventually.Within(30*time.Second, func() error { // stuck has the result
		s.mu.Lock()
		defer s.mu.Unlock()
		stuck = nil
		for a, last := range s.succeeded {
			if last.Before(begin) {
				stuck = append(stuck, a)
			}
		}
		if len(stuck) > 0 {
			return errors.New("some activities have not succeeded")
		}
		return nil
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range stuck {
		r.add(fmt.Sprintf("%s: never recovered: %s", a.client, a.kind()), 1)
		delete(s.succeeded, a)
	}
}

// describe returns the text of an error, or "" for nil.
func describe(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, context.DeadlineExceeded):
		return "deadline exceeded"
	}
	return status.Convert(err).Message()
}

// simplifications give one name to errors whose texts differ by chance. The first match applies.
var simplifications = []struct {
	text *regexp.Regexp
	name string
}{
	{regexp.MustCompile(`etcdserver: [a-z ,]*[a-z]`), "$0"},
	{regexp.MustCompile(`(?i)deadline exceeded`), "deadline exceeded"},
	// How a connection ends depends on what was in its buffers.
	{regexp.MustCompile(`(?i)connection (refused|reset|dropped|error|closed|is draining)|no connection established|` +
		`failed to connect|socket closed|broken pipe|EOF|ECONN|EPIPE|GOAWAY|transport is closing|cancelling all calls`),
		"no connection"},
}

var numbers = regexp.MustCompile(`[0-9][0-9.:]*`)

// simplify removes from the text of an error what differs between runs.
func simplify(text string) string {
	for _, s := range simplifications {
		if found := s.text.FindString(text); found != "" {
			return s.text.ReplaceAllString(found, s.name)
		}
	}
	return numbers.ReplaceAllString(text[:min(len(text), 120)], "N")
}
