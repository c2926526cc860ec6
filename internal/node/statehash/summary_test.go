package statehash

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/statemachine"
)

func TestCompare(t *testing.T) {
	type (
		part    = statemachine.HashPart
		summary = statemachine.Summary
	)
	state := func(method string, sum uint64, fields ...part) summary {
		return summary{Method: method, Sum: sum, Parts: []part{{Name: "state", Parts: fields, NewPartsEmpty: true}}}
	}
	list := func(name string, sum uint64) part { return part{Name: name, Parts: []part{{Name: "[]", Sum: sum}}} }
	own := func(sum uint64) part { return part{Name: "A", Method: "own", Sum: sum, Versioned: true} }
	a1, a2 := list("A", 1), list("A", 2)
	for name, c := range map[string]struct {
		saved, replayed summary
		upgraded        bool
		want            string // compared, different, uncertain, skipped
	}{
		"equal sums decide":    {state("m", 1, a1), state("m", 1, a2), false, "true|||"},
		"other sums decide":    {state("m", 1, a1), state("m", 2, a1), false, "true|the state||"},
		"the part is named":    {state("m", 1, a1), state("m", 2, a2), false, "true|state.A[]||"},
		"other method":         {state("m", 1, a1), state("n", 2, a1), false, "true|||"},
		"upgrade":              {state("m", 1, a1), state("m", 2, a1), true, "true|||"},
		"upgrade that differs": {state("m", 1, a1), state("m", 1, a2), true, "true|state.A[]||"},
		"unused field":         {state("m", 1, a1), state("m", 1, a1, list("B", 0)), true, "true|||"},
		"filled field":         {state("m", 1, a1), state("m", 2, a1, list("B", 1)), true, "true|state.B[]||"},
		"dropped field":        {state("m", 1, a1, list("B", 1)), state("m", 2, a1), true, "true|||"},
		"added Hash":           {state("m", 1, a1), state("m", 2, own(2)), true, "false|||state.A"},
		"own Hash":             {state("m", 1, own(1)), state("n", 2, own(2)), false, "true|state.A||"},
		"own Hash, upgrade":    {state("m", 1, own(1)), state("m", 2, own(2)), true, "true||state.A|"},
		"plain, upgrade":       {summary{Sum: 1}, summary{Sum: 2}, true, "true||the state|"},
		"plain, compatible":    {summary{Sum: 1}, summary{Sum: 2, Method: "m", Compatible: true}, false, "true|the state||"},
		"plain, incompatible":  {summary{Sum: 1}, state("m", 2, a1), false, "false|||"},
	} {
		x := Compare(c.saved, c.replayed, c.upgraded)
		if got := fmt.Sprintf("%t|%v|%v|%v", x.Compared, x.Different, x.Uncertain, x.Skipped); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestMembersCompareOnlySumsOfOneMethod(t *testing.T) {
	for _, compatible := range []bool{false, true} {
		h, _ := start(nil)
		theirs := wire.StateHash{Index: 7, Sum: 1, Method: "other", Compatible: compatible}
		h.Receive(2, nil, theirs)
		runRound(t, h, 7)
		h.Receive(3, nil, theirs)
		if err := h.cfg.Guard.Check(1); (err != nil) != compatible {
			t.Errorf("compatible %t: %v", compatible, err)
		}
	}
}

// If a hash took on the version of a later start, the start after that would call the difference exact.
func TestHashOfTheLastReleaseKeepsItsVersion(t *testing.T) {
	dir, err := datadir.Open(t.TempDir(), datadir.Options{Name: "n1"})
	must(t, err)
	must(t, dir.SaveHashes(map[string]any{
		"self":     cluster.NodeID(1),
		"features": cluster.Features{cluster.AppVersion(1), wire.FeatureNodeRoles},
		"hashes":   []map[string]any{{"index": 7, "term": 1, "sum": 5, "agreed": true}},
	}))
	for _, version := range []int{1, 2, 2, 1} {
		h, _ := start(dir)
		h.cfg.Features = cluster.Features{cluster.AppVersion(version), wire.FeatureToken}
		must(t, h.CheckReplay(&member.Applier{}, member.ApplyJob{Begin: &member.Start{}}))
		if err := h.compareSaved(); (err != nil) != (version == 1) {
			t.Fatalf("version %d: %v", version, err)
		}
		h.replay.finished.Store(true)
		must(t, h.Close())
	}
	var file map[string]any
	if _, err := dir.LoadHashes(&file); err != nil || file["hashes"] != nil {
		t.Errorf("0.4.0 would compare %v (%v)", file["hashes"], err)
	}
	must(t, dir.Close())
}
