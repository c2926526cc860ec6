package top

import "fmt"

// Excess describes a client host whose load exceeds a threshold, so that `muster why` reports it.
type Excess struct {
	Entry         // the host's largest row in the measure; its texts other than Host are only for root
	What  string  // such as "holds 20000 streams"
	By    Measure // the measure that is past its limit
}

// excessLimits are thresholds for the load of one client host on one member. Exceeding one only causes a warning.
var excessLimits = []struct {
	measure Measure
	limit   float64
	format  string
}{
	{Refusals, 10, "makes %.0f calls a second that are refused"},
	{Failures, 100, "makes %.0f calls a second that fail"},
	{Connections, 1000, "holds %.0f connections"},
	{Streams, 2000, "holds %.0f streams"},
	{Watches, 10_000, "holds %.0f watches"},
	{Leases, 10_000, "holds %.0f leases"},
	{Connects, 200, "opens %.0f connections a second"},
	{Calls, 500, "makes %.0f calls a second that neither read nor write keys"},
}

// Excesses returns, for each warning threshold, the client host that exceeded it most in the last recording interval. A
// host occurs at most once. Calls that the member has not served don't count, nor do the connections for them.
func (r *Recorder) Excesses() (found []Excess) {
	r.stepsMu.Lock()
	entries := r.step(max(0, r.number-1)).entries
	r.stepsMu.Unlock()
	skipped := map[string]bool{"": true}
	for _, l := range excessLimits {
		sums, largest, worst := map[string]float64{}, map[string]Entry{}, ""
		for _, e := range entries {
			if skipped[e.Host] || l.measure == Calls && e.Amounts[Writes]+e.Amounts[Reads] > 0 {
				continue
			}
			amount := e.Amounts[l.measure]
			if e.Unserved && (l.measure == Failures || l.measure == Calls || l.measure == Connects) {
				amount -= e.Amounts[Failures] // may go negative, to offset the stream or connection in another row
			} else if amount > largest[e.Host].Amounts[l.measure] {
				largest[e.Host] = e
			}
			sums[e.Host] += amount / stepLength.Seconds()
		}
		for _, e := range entries {
			if sums[e.Host] > sums[worst] {
				worst = e.Host
			}
		}
		if sums[worst] >= l.limit {
			skipped[worst] = true
			e := largest[worst]
			if e.Amounts[l.measure]/stepLength.Seconds() <= sums[worst]/2 { // its key is one of many
				e.Key = prefixOf(e.Key, prefixLevels)
			}
			found = append(found, Excess{e, fmt.Sprintf(l.format, sums[worst]), l.measure})
		}
	}
	return found
}
