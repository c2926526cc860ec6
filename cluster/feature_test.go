package cluster_test

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
)

func TestApplicationVersionIncludesLowerVersions(t *testing.T) {
	s := cluster.Features{cluster.AppVersion(10), "other", cluster.AppVersion(9), "muster/app-version=x", "muster/app-version=-20"}
	if got := s.AppVersion(); got != 10 {
		t.Errorf("version %d, want 10", got)
	}
	wanted := cluster.Features{cluster.AppVersion(1), cluster.AppVersion(10), cluster.AppVersion(11), "other", "missing"}
	if got, want := wanted.Without(s), (cluster.Features{cluster.AppVersion(11), "missing"}); !slices.Equal(got, want) {
		t.Errorf("missing: %v, want %v", got, want)
	}
}
