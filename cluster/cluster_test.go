package cluster

import (
	"math"
	"testing"
)

func TestNodeIDText(t *testing.T) {
	for _, id := range []NodeID{1, 0x0102, math.MaxUint64} {
		got, err := ParseNodeID(id.String())
		if err != nil || got != id || len(id.String()) != 16 {
			t.Errorf("%s: %v, %v", id, got, err)
		}
	}
	if id, err := ParseNodeID("a"); id != 10 || err != nil {
		t.Errorf("without leading zeros: %v, %v", id, err)
	}
	for _, bad := range []string{"", "0", "0000000000000000", "g", "-1", "11111111111111111"} {
		if id, err := ParseNodeID(bad); err == nil {
			t.Errorf("%q was read as %v", bad, id)
		}
	}
}

// TestIncarnationNodeID checks that reserved Raft IDs are avoided: 0 and the
// two highest numbers.
func TestIncarnationNodeID(t *testing.T) {
	inc := func(high, low byte) (i Incarnation) {
		for k := range 8 {
			i[k], i[8+k] = high, low
		}
		return i
	}
	almost := inc(0xff, 2)
	almost[7] = 0xfe // math.MaxUint64 - 1
	for _, c := range []struct {
		inc  Incarnation
		want NodeID
	}{
		{inc(1, 2), 0x0101010101010101},
		{inc(0, 2), 0x0202020202020202},
		{inc(0xff, 2), 0x0202020202020202},
		{almost, 0x0202020202020202},
		{inc(0, 0xff), 1},
		{inc(0, 0), 1},
	} {
		if got := c.inc.NodeID(); got != c.want {
			t.Errorf("%s: %s, want %s", c.inc, got, c.want)
		}
	}
	if a, b := inc(1, 2), inc(1, 3); a.Compare(b) != -1 || b.Compare(a) != 1 || a.Compare(a) != 0 {
		t.Error("incarnations are out of order")
	}
}

func TestRoles(t *testing.T) {
	for _, r := range []Role{0, Learner, Voter} {
		b, _ := r.MarshalText()
		var got Role = 77
		if err := got.UnmarshalText(b); err != nil || got != r {
			t.Errorf("%v: %v, %v", r, got, err)
		}
	}
	if s := Role(9).String(); s != "role(9)" {
		t.Error(s)
	}
}
