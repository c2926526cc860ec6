package undo

import (
	"bytes"
	"fmt"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// Suggester finds likely mistakes in a history of changes: the largest delete, the longest burst of deletes, and the
// last change.
type Suggester struct {
	last, deletes archive.Event // all events of the last revision, and its deletes
	largest       archive.Event

	run, longestRun archive.Event // the sum of a run, with its first revision
	lastDelete      time.Time
}

// A run is a burst of deletes, such as from a loop in a script. It ends after a pause of maxRunPause, or when a key is
// written under the deleted keys' common prefix.
const (
	maxRunPause = 5 * time.Second
	minRunKeys  = 3
)

// Suggestion describes how to undo one revision, or a burst of deletes.
type Suggestion struct {
	Options
	What     string // such as "the last change"
	Revision int64  // of the first change; the undo goes back to the revision before it
}

// Add feeds the next change of the history to s.
func (s *Suggester) Add(e archive.Event) {
	if e.Revision != s.last.Revision {
		s.last, s.deletes = archive.Event{}, archive.Event{}
	}
	s.last = s.last.Plus(e)
	s.last.Deleted = s.last.Deleted && e.Deleted
	if e.Deleted && !e.LeaseEnded {
		if s.deletes = s.deletes.Plus(e); s.deletes.Count >= s.largest.Count {
			s.largest = s.deletes
		}
		s.extendRun(e)
	}
	if !e.Deleted && bytes.HasPrefix(e.Key, s.run.Key) {
		s.run = archive.Event{}
	}
}

func (s *Suggester) extendRun(e archive.Event) {
	if e.Time.Sub(s.lastDelete) > maxRunPause {
		s.run = archive.Event{}
	}
	if s.run, s.lastDelete = s.run.Plus(e), e.Time; s.run.Count >= s.longestRun.Count {
		s.longestRun = s.run
	}
}

// Suggestions returns up to three changes that the user may want to undo, each with the common prefix of its keys.
func (s *Suggester) Suggestions() (list []Suggestion) {
	add := func(what string, e archive.Event) {
		prefix, _, cut := bytes.Cut(e.Key, []byte{0}) // an argument of a command can't contain this byte
		opt := Options{Prefix: prefix, OneKey: e.Count == 1 && !cut, WithoutLease: e.LeaseEnded}
		opt.KeepNew = e.Deleted && !opt.OneKey
		list = append(list, Suggestion{opt, what, e.Revision})
	}
	// Suggest the longest burst of deletes only if it removed at least twice as many keys as the largest single delete.
	// Otherwise the two suggestions might be nearly the same.
	if n := s.longestRun.Count; n >= max(minRunKeys, 2*s.largest.Count) {
		add(fmt.Sprintf("%d deletes in a row, from the first", n), s.longestRun)
	}
	if s.largest.Count > 0 && s.largest.Revision != s.last.Revision {
		add("the largest delete", s.largest)
	}
	if s.last.Count > 0 {
		add("the last change", s.last)
	}
	return list
}
