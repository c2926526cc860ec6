package gateway

import (
	"io"
	"strings"
	"testing"
)

// endless is a JSON string that never ends; it counts what is read of it.
type endless struct{ read int64 }

func (e *endless) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = 'A'
	}
	if e.read == 0 {
		copy(b, `{"key":"`)
	}
	e.read += int64(len(b))
	return len(b), nil
}

// The limit is for each message of a request, not for the request.
func TestMessageLimit(t *testing.T) {
	const limit = 8 << 10
	in := &endless{}
	d := limited{marshaler(), limit}.NewDecoder(io.MultiReader(strings.NewReader(strings.Repeat(`{"a":"`+strings.Repeat("x", limit/2)+`"}`, 100)), io.LimitReader(in, 1<<20)))
	for i := range 100 {
		var v map[string]string
		if err := d.Decode(&v); err != nil || len(v["a"]) != limit/2 {
			t.Fatalf("message %d: %v", i, err)
		}
	}
	var v map[string]string
	if err := d.Decode(&v); err == nil || in.read > 2*limit {
		t.Errorf("after %d bytes: %v", in.read, err)
	}
}
