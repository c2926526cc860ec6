package main

import (
	"bytes"
	"errors"
	"testing"
)

func saved(t *testing.T, s *state) []byte {
	t.Helper()
	var b bytes.Buffer
	if err := s.Save(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestCapturedStateDoesNotChange(t *testing.T) {
	const size = 100_000
	s := newState(size)
	s.apply([]byte("first"))
	want, captured := saved(t, s), s.capture()
	for range 100 {
		s.apply([]byte("later"))
	}
	if got := saved(t, captured); !bytes.Equal(got, want) || len(got) < size {
		t.Errorf("the captured state has changed, or is too small with %d bytes", len(got))
	}
	if bytes.Equal(saved(t, s)[stateHeaderBytes:], want[stateHeaderBytes:]) {
		t.Error("the commands have not changed the pages")
	}
	if err := s.load(bytes.NewReader(want)); err != nil || !bytes.Equal(saved(t, s), want) {
		t.Errorf("the loaded state differs from the saved one; error: %v", err)
	}
}

// A member that has received a snapshot must continue from it, and go on counting in its own state.
func TestTypedStateContinuesFromASnapshot(t *testing.T) {
	leader, follower := newState(100_000), newState(100_000)
	leader.apply([]byte("first"))
	data, err := (&typedState{leader}).Clone().MarshalBinary()
	var loaded typedState
	if err := errors.Join(err, loaded.UnmarshalBinary(data)); err != nil {
		t.Fatal(err)
	}
	loaded.use(follower)
	if loaded.state != follower || !bytes.Equal(saved(t, follower), saved(t, leader)) {
		t.Error("the follower's state differs from the leader's")
	}
}
