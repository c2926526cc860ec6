package clusterversion

import (
	"testing"

	"github.com/musterhq/muster/cluster"
)

func TestAVersionIncludesAllLowerOnes(t *testing.T) {
	for v := Baseline; v <= Newest; v++ {
		required := cluster.Features{Backups, cluster.AppVersion(99), v.Feature()}
		if got := Of(required); got != v {
			t.Errorf("%q is version %d, want %d", required, got, v)
		}
		for other := Baseline; other <= Newest+1; other++ {
			if got := required.Has(other.Feature()); got != (other <= v) {
				t.Errorf("version %d includes version %d: %t", v, other, got)
			}
		}
	}
	if got := Of(ServerBaseline); got != Baseline || got.Release() != "0.6.0" {
		t.Errorf("a cluster without a version has version %d, of release %s", got, got.Release())
	}
}
