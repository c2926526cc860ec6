package timeline

import "testing"

func TestFindIgnoresOverwrittenEntries(t *testing.T) {
	var s Steps
	s.Add(Step{First: 2, Last: 9})
	s.Add(Step{First: 5, Last: 6}) // from a new leader
	for index, first := range map[uint64]uint64{1: 0, 2: 2, 4: 2, 5: 5, 6: 5, 7: 0, 10: 0} {
		if step, ok := s.Find(index); ok != (first != 0) || ok && step.First != first {
			t.Errorf("Find(%d) = %v, %v; want the step that begins at %d", index, step, ok, first)
		}
	}
}

func TestOldestStepIsDropped(t *testing.T) {
	var s Steps
	for i := range uint64(keptSteps + 1) {
		s.Add(Step{First: i + 1, Last: i + 1})
	}
	for index, want := range map[uint64]bool{1: false, 2: true, keptSteps + 1: true} {
		if _, ok := s.Find(index); ok != want {
			t.Errorf("Find(%d) reports %v, want %v", index, ok, want)
		}
	}
}
