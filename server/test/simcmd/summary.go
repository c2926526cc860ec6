package simcmd

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/testkit/sim"
)

// summary collects the results of many seeds.
type summary struct {
	begun    time.Time
	printed  time.Time
	seeds    int
	turns    uint64
	ops      int
	late     int // runs that took longer than four election timeouts to elect a leader after the last fault
	counters map[string]int
}

func newSummary(begun time.Time) *summary {
	return &summary{begun: begun, printed: begun, counters: map[string]int{}}
}

// progressInterval is how often a progress line is printed.
const progressInterval = 10 * time.Second

func (s *summary) add(r sim.Result) {
	s.seeds++
	s.turns += r.Turns
	s.ops += r.Ops
	if r.LateLeader() {
		s.late++
	}
	for k, n := range r.Counters {
		s.counters[k] += n
	}
	if now := time.Now(); now.Sub(s.printed) > progressInterval {
		s.printed = now
		fmt.Println(s.line())
	}
}

func (s *summary) line() string {
	took := time.Since(s.begun)
	return fmt.Sprintf("%d seeds in %s, %.1f a second: %d turns, %d operations of clients", s.seeds, took.Round(time.Second), float64(s.seeds)/took.Seconds(), s.turns, s.ops)
}

func (s *summary) print(w io.Writer) {
	fmt.Fprintln(w, s.line())
	var names []string
	for k := range s.counters {
		names = append(names, k)
	}
	for _, k := range sim.ExpectedEvents() {
		if _, ok := s.counters[k]; !ok {
			names = append(names, k)
		}
	}
	slices.Sort(names)
	for _, k := range names {
		fmt.Fprintf(w, "%9d  %s\n", s.counters[k], k)
	}
	fmt.Fprintf(w, "%9d  runs had no leader within four election timeouts of the last fault\n", s.late)
}

// minSeeds is the number of runs after which every event in [sim.ExpectedEvents] must have
// occurred.
const minSeeds = 1000

// verdict returns an error if an expected event occurred too rarely across the simulations, or if too many simulations
// were slow to elect a leader after their last fault.
func (s *summary) verdict() error {
	if s.seeds < minSeeds {
		return nil
	}
	for _, k := range sim.ExpectedEvents() {
		if s.counters[k] < s.seeds/minSeeds {
			return fmt.Errorf("in %d seeds it happened only %d times that %s: the simulations have too few faults", s.seeds, s.counters[k], k)
		}
	}
	if s.late > s.seeds/10 {
		return fmt.Errorf("in %d of %d seeds there was no leader within four election timeouts of the last fault", s.late, s.seeds)
	}
	return nil
}
