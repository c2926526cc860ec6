package cluster_test

import (
	"testing"

	"github.com/musterhq/muster/cluster"
)

// Members of different releases must agree on what a released role can do.
func TestCapabilitiesOfReleasedAndUnknownRoles(t *testing.T) {
	type can struct {
		known, store, vote, lead bool
	}
	for r, want := range map[cluster.NodeRole]can{
		"":        {known: true, store: true, vote: true, lead: true},
		"replica": {known: true, store: true},
		"witness": {known: true, vote: true},
		"unknown": {store: true},
	} {
		var got can
		allocs := testing.AllocsPerRun(10, func() {
			got = can{r.Known(), r.StoresData(), r.MayVote(), r.MayLead()}
		})
		if got != want || allocs > 0 {
			t.Errorf("%s: %+v with %v allocations, want %+v with none", r, got, allocs, want)
		}
	}
}

func TestEachRoleIsParsedFromItsName(t *testing.T) {
	for _, want := range cluster.NodeRoles() {
		for _, name := range []string{want.String(), string(want)} {
			if got, err := cluster.ParseNodeRole(name); got != want || err != nil {
				t.Errorf("%q: %v, %v", name, got, err)
			}
		}
	}
	const want = `"Witness": want data, replica or witness`
	if _, err := cluster.ParseNodeRole("Witness"); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
