package mvcc

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func randomKey(r *rand.Rand) []byte {
	const bytes = "\x00\x01\x02ab\xfe\xff"
	key := make([]byte, r.IntN(6))
	for i := range key {
		key[i] = bytes[r.IntN(len(bytes))]
	}
	return key
}

func versionKey(user []byte, rev Revision) []byte { return AppendSuffix(AppendPrefix(nil, user), rev) }

func TestComparer(t *testing.T) {
	depth.NoRace(t)
	r := rand.New(rand.NewPCG(1, 1))
	prefixes := [][]byte{AppendPrefix(nil, nil)}
	for range 40 {
		prefixes = append(prefixes, AppendPrefix(nil, randomKey(r)))
	}
	var suffixes [][]byte
	for _, rev := range []Revision{{1, 0}, {2, 0}, {2, 7}, {255, 1}, {math.MaxInt64, Newest}} {
		suffixes = append(suffixes, AppendSuffix(nil, rev))
	}
	if err := pebble.CheckComparer(NewComparer(), prefixes, suffixes); err != nil {
		t.Error(err)
	}
}

// TestOrder checks that versions are ordered by user key, then with the newest
// first, that bounds sort between keys, and that separators sort between their
// arguments.
func TestOrder(t *testing.T) {
	depth.NoRace(t)
	r := rand.New(rand.NewPCG(2, 2))
	c := NewComparer()
	for range 200_000 {
		a, b := randomKey(r), randomKey(r)
		ra := Revision{int64(r.IntN(3)), r.Uint32N(3)}
		rb := Revision{int64(r.IntN(3)), r.Uint32N(3)}
		ka, kb := versionKey(a, ra), versionKey(b, rb)
		want := cmp.Or(bytes.Compare(a, b), -cmp.Compare(ra.Main, rb.Main), -cmp.Compare(ra.Sub, rb.Sub))
		if got := c.Compare(ka, kb); got != want {
			t.Fatalf("%q@%v and %q@%v: order %d, want %d", a, ra, b, rb, got, want)
		}
		if bound := appendEscaped([]byte{keySpace}, b); (bytes.Compare(ka, bound) >= 0) != (bytes.Compare(a, b) >= 0) {
			t.Fatalf("the bound of %q is on the wrong side of %q", b, a)
		}
		if _, end := VersionBounds(); bytes.Compare(ka, end) >= 0 {
			t.Fatalf("%q is after the end", a)
		}
		if want < 0 {
			if s := c.Separator(nil, ka, kb); c.Compare(ka, s) > 0 || c.Compare(s, kb) >= 0 {
				t.Fatalf("separator of %x and %x: %x", ka, kb, s)
			}
		}
		if s := c.Successor(nil, ka); c.Compare(ka, s) > 0 {
			t.Fatalf("successor of %x: %x", ka, s)
		}
	}
}

func TestSplitVersion(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 3))
	var buf []byte
	for range 10_000 {
		user, rev := randomKey(r), Revision{r.Int64(), r.Uint32()}
		key := versionKey(user, rev)
		var got []byte
		var gotRev Revision
		var ok bool
		got, buf, gotRev, ok = SplitVersion(key, buf)
		if !ok || !bytes.Equal(got, user) || gotRev != rev {
			t.Fatalf("%q@%v was decoded as %q@%v, %v", user, rev, got, gotRev, ok)
		}
	}
	for _, bad := range [][]byte{nil, []byte("k"), AppendPrefix(nil, []byte("a")), AppendEventKey(nil, Revision{1, 2}), MetaKey("state")} {
		if _, _, _, ok := SplitVersion(bad, nil); ok {
			t.Errorf("%x was accepted as a version", bad)
		}
	}
}

// TestGolden checks the encoding on disk, which must not change.
func TestGolden(t *testing.T) {
	meta := AppendValue(nil, 300, Meta{Create: 2, Version: 5, Lease: 128}, nil)
	record := AppendEvent(nil, 7, 7, Updated, []byte("a"))
	record = AppendEvent(record, 7, 9, Deleted, []byte("bc"))
	record = AppendEvent(record, 9, 9, Created, []byte("d"))
	for _, c := range []struct {
		name string
		got  []byte
		want string
	}{
		{
			"version", versionKey([]byte("a\x00\x01b"), Revision{7, 3}),
			"6b" + "61" + "0101" + "0102" + "62" + "00" + "fffffffffffffff8" + "fffffffc",
		},
		{"meta", meta, "aa02" + "05" + "8001"},
		{"event key", AppendEventKey(nil, Revision{7, 3}), "65" + "0000000000000007" + "00000003"},
		{"event record", record, "01" + "00" + "04" + "61" + "02" + "09" + "6263" + "00" + "06" + "64"},
		{"state key", MetaKey("state"), "6d" + "7374617465"},
	} {
		if got := hex.EncodeToString(c.got); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestValue(t *testing.T) {
	for _, m := range []Meta{{1, 1, 0}, {7, 3, -1}, {math.MaxInt64, math.MaxInt64, math.MinInt64}} {
		head := AppendValue(nil, math.MaxInt64, m, nil)
		got, value, ok := SplitValue(AppendValue(nil, math.MaxInt64, m, []byte("value")), math.MaxInt64)
		if !ok || got != m || string(value) != "value" {
			t.Errorf("%+v was decoded as %+v %q %v", m, got, value, ok)
		}
		for i := 1; i < len(head); i++ {
			if _, _, ok := SplitValue(head[:i], math.MaxInt64); ok {
				t.Errorf("%+v truncated to %d bytes was accepted", m, i)
			}
		}
	}
	if m, value, ok := SplitValue(nil, 5); !ok || m.Version != 0 || value != nil {
		t.Errorf("tombstone: %+v %q %v", m, value, ok)
	}
}

func TestEvents(t *testing.T) {
	want := []Event{
		{Revision: Revision{5, 2}, Key: []byte("a")}, {Revision: Revision{5, 3}, Deleted: true},
		{Revision: Revision{6, 0}, Created: true, Key: []byte("b")}, {Revision: Revision{900, 0}, Deleted: true, Key: []byte("a")},
		{Revision: Revision{900, 1}, Key: bytes.Repeat([]byte("x"), 300)},
	}
	var record []byte
	last := want[0].Main
	for _, e := range want {
		record = AppendEvent(record, last, e.Main, KindOf(e.Deleted, e.Created), e.Key)
		last = e.Main
	}
	got, err := AppendEvents(nil, AppendEventKey(nil, want[0].Revision), record)
	if err != nil || len(got) != len(want) {
		t.Fatalf("%d events, want %d: %v", len(got), len(want), err)
	}
	for i, w := range want {
		if e := got[i]; e.Revision != w.Revision || e.Deleted != w.Deleted || e.Created != w.Created || !bytes.Equal(e.Key, w.Key) {
			t.Fatalf("event %d: %+v, want %+v", i, e, w)
		}
	}
}

// TestEventsOfOlderFormat checks that records without the kind Created can be read.
func TestEventsOfOlderFormat(t *testing.T) {
	events, err := AppendEvents(nil, AppendEventKey(nil, Revision{7, 3}), []byte("\x00\x02a\x02\x05bc"))
	var got []string
	for _, e := range events {
		got = append(got, fmt.Sprintf("%d.%d %s %v %v", e.Main, e.Sub, e.Key, e.Deleted, e.Created))
	}
	if want := []string{"7.3 a false false", "9.0 bc true false"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q %v, want %q", got, err, want)
	}
}

// FuzzEvents checks that any record is either read to its end or reported as
// damaged.
func FuzzEvents(f *testing.F) {
	f.Add([]byte("\x00\x02a\x02\x05bc"))
	f.Add([]byte("\x01\x00\x04a\x02\x09bc"))
	f.Add([]byte("\x00\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01a"))
	f.Fuzz(func(t *testing.T, record []byte) {
		events, _ := AppendEvents(nil, AppendEventKey(nil, Revision{1, 0}), record)
		if len(events) > len(record) {
			t.Fatal("more events than bytes")
		}
	})
}

// FuzzKeys checks that a key is either refused or encodes to the same bytes again.
func FuzzKeys(f *testing.F) {
	f.Add(AppendSuffix(AppendPrefix(nil, []byte("a\x00\x01b")), Revision{3, 4}))
	f.Add(ToIndexKey(AppendSuffix(AppendPrefix(nil, []byte("a")), Revision{3, 4})))
	f.Add([]byte("k\x01\x03\x00............"))
	f.Fuzz(func(t *testing.T, key []byte) {
		user, _, r, ok := SplitVersion(key, nil)
		if !ok || bytes.IndexByte(key[1:len(key)-SuffixLen-1], terminator) >= 0 {
			return // not a version, or not in the canonical encoding
		}
		again := AppendSuffix(AppendPrefix(nil, user), r)
		if key[0] == indexSpace {
			again = ToIndexKey(again)
		}
		if !bytes.Equal(again, key) {
			t.Fatalf("%x was decoded, but encodes to %x", key, again)
		}
	})
}

// FuzzValues checks that a value is either refused or encodes to the same content
// again.
func FuzzValues(f *testing.F) {
	f.Add([]byte("\x02\x01\x00value"), int64(5))
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"), int64(1))
	f.Fuzz(func(t *testing.T, stored []byte, main int64) {
		m, value, ok := SplitValue(stored, main)
		if !ok || len(stored) == 0 || m.Create > main {
			return
		}
		again, rest, ok := SplitValue(AppendValue(nil, main, m, value), main)
		if !ok || again != m || !bytes.Equal(rest, value) {
			t.Fatalf("%x at %d is %+v %x, and then %+v %x", stored, main, m, value, again, rest)
		}
	})
}
