package main

import (
	"bytes"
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
	if bytes.Equal(saved(t, s)[8:], want[8:]) {
		t.Error("the commands have not changed the pages")
	}
	if err := s.load(bytes.NewReader(want)); err != nil || !bytes.Equal(saved(t, s), want) {
		t.Errorf("the loaded state differs from the saved one; error: %v", err)
	}
}
