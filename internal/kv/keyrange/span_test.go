package keyrange

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// TestSpans checks that a set contains a span only if it contains all of its keys. The
// keys of up to two letters from a to d represent all possible keys.
func TestSpans(t *testing.T) {
	var keys [][]byte
	for i := range 4 {
		keys = append(keys, []byte{'a' + byte(i)})
		for j := range 4 {
			keys = append(keys, []byte{'a' + byte(i), 'a' + byte(j)})
		}
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	within := func(s Span) (of []string) {
		for _, k := range keys {
			if s.Contains(k) {
				of = append(of, string(k))
			}
		}
		return of
	}
	some := func() Span {
		key := keys[rnd.IntN(len(keys))]
		switch rnd.IntN(4) {
		case 0:
			return Of(key, nil)
		case 1:
			return Of(key, []byte{0})
		}
		for {
			if s := Of(key, keys[rnd.IntN(len(keys))]); !s.Empty() {
				return s
			}
			key = keys[rnd.IntN(len(keys))]
		}
	}
	for range 3000 {
		var set Spans
		var added string
		has := map[string]bool{}
		for range rnd.IntN(5) {
			s := some()
			added += fmt.Sprintf(" %v", s)
			old := fmt.Sprint(set)
			before := set
			if set = set.With(s); fmt.Sprint(before) != old {
				t.Fatalf("With has changed %v to %v", old, before)
			}
			for _, k := range within(s) {
				has[k] = true
			}
		}
		for range 20 {
			s := some()
			want := true
			for _, k := range within(s) {
				want = want && has[k]
			}
			// There are other keys between those of the model and, for a span
			// without an end, after the last one.
			if got := set.Contains(s); got && !want {
				t.Fatalf("%s contains %v, but not all of its keys", added, s)
			} else if !got && want && s.Single {
				t.Fatalf("%s does not contain %v", added, s)
			}
		}
	}
	set := Spans{}.With(Of([]byte("k"), []byte{0}), Of([]byte("c"), []byte("e")), Of([]byte("m"), nil),
		Of([]byte("a"), []byte("c")), Of([]byte("z"), []byte("y")))
	if len(set) != 2 {
		t.Errorf("spans that touch were not merged: %v", set)
	}
	for _, c := range []struct {
		key, end string
		want     bool
	}{
		{"a", "e", true}, {"b", "d", true}, {"a", "f", false}, {"a", "\x00", false}, {"", "b", false},
		{"k", "\x00", true}, {"z", "\x00", true}, {"j", "\x00", false}, {"e", "", false}, {"d", "a", true},
	} {
		if got := set.Contains(Of([]byte(c.key), []byte(c.end))); got != c.want {
			t.Errorf("key %q, range_end %q: %v", c.key, c.end, got)
		}
	}
}

func TestPrefix(t *testing.T) {
	for prefix, end := range map[string]string{"": "\x00", "a": "b", "a/": "a0", "a\xff\xff": "b", "\xff": "\x00"} {
		key := []byte(prefix)
		s := Prefix(key)
		if string(s.End()) != end || string(key) != prefix || !s.Contains(After(key)) {
			t.Errorf("Prefix(%q) is %q to %q, want the end %q", prefix, key, s.End(), end)
		}
	}
}
