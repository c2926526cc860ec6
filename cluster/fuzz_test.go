package cluster

import (
	"testing"
)

// FuzzIDs checks that every accepted text of an ID is encoded in a single way.
func FuzzIDs(f *testing.F) {
	f.Add("00000000000000a1")
	f.Add("000102030405060708090a0b0c0d0e0f")
	f.Add("")
	f.Fuzz(func(t *testing.T, s string) {
		if id, err := ParseNodeID(s); err == nil {
			if again, err := ParseNodeID(id.String()); err != nil || again != id || id == 0 {
				t.Fatalf("%q is %s, and that is %s, %v", s, id, again, err)
			}
		}
		var i, again Incarnation
		if i.UnmarshalText([]byte(s)) == nil {
			text, err := i.MarshalText()
			if err != nil || again.UnmarshalText(text) != nil || again != i {
				t.Fatalf("%q is %s, and that is %s, %v", s, i, again, err)
			}
			if id := i.NodeID(); id == 0 || id > 1<<64-3 {
				t.Fatalf("%s has the node ID %s, which raft keeps for itself", i, id)
			}
		}
	})
}
