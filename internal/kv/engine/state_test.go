package engine

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestFormats checks that a store of the previous release can be read, and one of a
// later release is refused.
func TestFormats(t *testing.T) {
	want := &State{Applied: 7, Current: 5, Compacted: 3}
	for _, tt := range []struct {
		format byte
		says   string
	}{
		{oldFormat, ""}, {stateFormat, ""}, {unfinishedFormat, ""},
		{unfinishedFormat + 1, "run the version that wrote it"}, {0, "run the version that wrote it"},
	} {
		b := want.Append(nil)
		b[0] = tt.format
		got, err := decodeState(b)
		if tt.says != "" {
			if err == nil || !strings.Contains(err.Error(), tt.says) {
				t.Errorf("format %d: %v, want %q", tt.format, err, tt.says)
			}
			continue
		}
		want := *want
		want.Unfinished = tt.format == unfinishedFormat
		if err != nil || !reflect.DeepEqual(*got, want) {
			t.Errorf("format %d: %+v, %v", tt.format, got, err)
		}
	}
	if b := want.Append(nil); b[0] != stateFormat {
		t.Errorf("written in format %d", b[0])
	}
}

// FuzzDecodeState checks that a state record is either refused or encodes to the
// same bytes again, apart from the format version.
func FuzzDecodeState(f *testing.F) {
	f.Add((&State{Applied: 1, Current: 2, Compacted: 3}).Append(nil))
	f.Add(append([]byte{oldFormat}, make([]byte, StateLen-1)...))
	f.Add([]byte{stateFormat})
	f.Add((&State{Applied: 1, Current: 2, Compacted: 3, Unfinished: true}).Append(nil))
	f.Add([]byte{0xff, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		st, err := decodeState(b)
		if err != nil {
			return
		}
		want := slices.Clone(b)
		if want[0] == oldFormat {
			want[0] = stateFormat // older formats are written in the current one
		}
		if got := st.Append(nil); !bytes.Equal(got, want) {
			t.Fatalf("%x was decoded, but encodes to %x", b, got)
		}
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
