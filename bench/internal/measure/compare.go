package measure

import (
	"cmp"
	"slices"
)

// Comparison holds one metric of one workload for two competing systems. The values are from the round with the median
// ratio, so the ratio is their quotient.
type Comparison struct {
	System, Peer float64
	Ratio        float64
}

// Clients returns the client counts at which the load was measured.
func (r *Report) Clients() (numbers []int) {
	for _, c := range r.cells() {
		numbers = append(numbers, c.clients)
	}
	return slices.Compact(numbers)
}

// Compare compares two systems at the given client count, and returns the round with the median ratio. If two rounds
// are in the middle, it returns the one with the higher ratio. It returns false if no round measured both systems.
func (r *Report) Compare(system, peer string, clients int, metric func(Window) float64) (Comparison, bool) {
	for _, c := range r.cells() {
		if rounds := r.compareRounds(c, system, peer, metric); c.clients == clients && len(rounds) > 0 {
			slices.SortStableFunc(rounds, func(a, b Comparison) int { return cmp.Compare(a.Ratio, b.Ratio) })
			return rounds[len(rounds)/2], true
		}
	}
	return Comparison{}, false
}

// compareRounds returns a comparison for each round of c. It skips rounds in which either value is missing.
func (r *Report) compareRounds(c cell, system, peer string, metric func(Window) float64) (rounds []Comparison) {
	for _, a := range r.of(c, system) {
		for _, b := range r.of(c, peer) {
			if x, y := metric(a.Window), metric(b.Window); a.Round == b.Round && y != 0 {
				rounds = append(rounds, Comparison{System: x, Peer: y, Ratio: x / y})
			}
		}
	}
	return rounds
}
