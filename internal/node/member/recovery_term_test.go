package member

import (
	"testing"
	"time"
)

func TestRecoveryTermWithWrongClocks(t *testing.T) {
	year := func(y int) time.Time { return time.Date(y, 1, 1, 0, 0, 0, 0, time.UTC) }
	known := uint64(6)
	for _, y := range []int{1970, 1, 2026, 2001, 1970, 2100, 2027, 9999, 500_000} {
		term := recoveryTerm(known, year(y))
		if term < known+unseenTerms || term >= 1<<53 {
			t.Errorf("in the year %d, term %d follows %d", y, term, known)
		}
		known = term
	}
	if first, second := recoveryTerm(known, year(2027)), recoveryTerm(known, year(2027).Add(time.Minute)); second < first+1000 {
		t.Errorf("two recoveries of the same data begin in the terms %d and %d", first, second)
	}
}

func TestFounderRefusesALowTerm(t *testing.T) {
	const own = 1e15
	s := State{Restored: &Restored{Term: 6}}
	for proposed, want := range map[uint64]uint64{0: own, own / 2: own, own - 5: own - 5, own * 2: own * 2} {
		if got := s.foundingTerm(proposed, time.UnixMicro(own)); got != want {
			t.Errorf("with the proposed term %d: got %d, want %d", proposed, got, want)
		}
	}
}
