package measure

import "slices"

// Comparison holds one metric of one workload for two competing systems.
type Comparison struct {
	System, Peer float64 // medians of the rounds
	Ratio        float64 // median of the rounds' ratios of the system to the peer
}

// Clients returns the client counts at which the load was measured.
func (r *Report) Clients() (numbers []int) {
	for _, c := range r.cells() {
		numbers = append(numbers, c.clients)
	}
	return slices.Compact(numbers)
}

// Compare compares two systems at the given client count. It returns false if no round measured both.
func (r *Report) Compare(system, peer string, clients int, metric func(Window) float64) (Comparison, bool) {
	for _, c := range r.cells() {
		if ratios := r.ratiosOf(c, system, peer, metric); c.clients == clients && len(ratios) > 0 {
			return Comparison{
				System: median(each(r.of(c, system), metric)),
				Peer:   median(each(r.of(c, peer), metric)),
				Ratio:  median(ratios),
			}, true
		}
	}
	return Comparison{}, false
}
