package main

import (
	"encoding/binary"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
)

// page is the unit in which the state machine is copied on write. It has no pointers, so the garbage collector doesn't
// scan it, and a large state doesn't make collections slow.
type page [16 << 10]byte

// state is the state machine that every benchmarked library uses: an array of copy-on-write pages. It is not safe for
// concurrent use.
type state struct {
	pages  []*page
	shared []bool // whether a copy of the state may refer to the page

	applied atomic.Uint64 // commands
	saved   *atomic.Int64 // snapshots that this member has written; shared with its copies
}

// newState returns a state of at least the given size. All members start with the same
// content, so that no time is spent on replicating it.
func newState(bytes int64) *state {
	n := max(1, (bytes+int64(len(page{}))-1)/int64(len(page{})))
	s := &state{pages: make([]*page, n), shared: make([]bool, n), saved: new(atomic.Int64)}
	content := page(randomBytes(len(page{})))
	for i := range s.pages {
		s.pages[i] = new(content)
	}
	return s
}

// apply copies the command to a pseudo-random offset in one of the state's pages, truncating it at the page's end. It
// returns the total number of commands applied so far.
func (s *state) apply(command []byte) uint64 {
	n := s.applied.Add(1)
	place := n * 0x9e3779b97f4a7c15 // Fibonacci hashing
	i := (place >> 32) % uint64(len(s.pages))
	if s.shared[i] {
		s.pages[i], s.shared[i] = new(*s.pages[i]), false
	}
	copy(s.pages[i][place%uint64(len(page{})):], command)
	return n
}

// capture returns a copy of the state that later commands don't change. It copies one pointer
// for each page.
func (s *state) capture() *state {
	for i := range s.shared {
		s.shared[i] = true
	}
	c := &state{pages: slices.Clone(s.pages), shared: slices.Clone(s.shared), saved: s.saved}
	c.applied.Store(s.applied.Load())
	return c
}

// stateHeaderBytes is the size of a snapshot's header, which holds the number of applied commands.
const stateHeaderBytes = 8

// Save writes the state.
func (s *state) Save(w io.Writer) error {
	if err := binary.Write(w, binary.BigEndian, s.applied.Load()); err != nil {
		return err
	}
	for _, p := range s.pages {
		if _, err := w.Write(p[:]); err != nil {
			return err
		}
	}
	s.saved.Add(1)
	return nil
}

// load replaces the state by a saved one of the same size.
func (s *state) load(r io.Reader) error {
	var applied uint64
	if err := binary.Read(r, binary.BigEndian, &applied); err != nil {
		return err
	}
	for i := range s.pages {
		s.pages[i], s.shared[i] = new(page), false
		if _, err := io.ReadFull(r, s.pages[i][:]); err != nil {
			return err
		}
	}
	s.applied.Store(applied)
	return nil
}

// states holds the state of each member.
type states [members]*state

func newStates(bytes int64) (ss states) {
	for i := range ss {
		ss[i] = newState(bytes)
	}
	return ss
}

// Applied implements cluster.
func (ss *states) Applied() (n uint64) {
	for _, s := range ss {
		n = max(n, s.applied.Load())
	}
	return n
}

// Saved implements cluster.
func (ss *states) Saved() []int {
	counts := make([]int, members)
	for i, s := range ss {
		counts[i] = int(s.saved.Load())
	}
	return counts
}

// randomBytes returns n bytes that can't be compressed. They are the same in each call.
func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // it never fails
	return b
}
