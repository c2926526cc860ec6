package features_test

import (
	"errors"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/testkit/fakenode"
)

func TestFeatureIsConfirmedThenRecordedThenLogged(t *testing.T) {
	has := &wire.Hello{Features: cluster.Features{"f"}}
	for name, tt := range map[string]struct {
		baseline cluster.Features
		n2, n3   *wire.Hello // nil: the member is down
		steps    string      // "": the call fails
	}{
		"all support it":               {nil, has, has, "record, record, record, require"},
		"one lacks it":                 {nil, has, &wire.Hello{}, ""},
		"one is down":                  {nil, has, nil, ""},
		"in the baseline, one is down": {has.Features, has, nil, "require"},
	} {
		n := fakenode.New(t, 3)
		for id, hello := range map[cluster.NodeID]*wire.Hello{2: tt.n2, 3: tt.n3} {
			if hello != nil {
				n.StartPeer(id, *hello, 0)
			}
		}
		gate := n.Gate(has.Features)
		gate.Baseline = tt.baseline
		err := gate.Require(t.Context(), "f")
		if steps := n.Steps(); steps != tt.steps || (err != nil) != (steps == "") {
			t.Errorf("%s: steps %q and error %v, want %q", name, steps, err, tt.steps)
		}
	}
}

func TestSupportedVersionIsTheLowestOfAllMembers(t *testing.T) {
	n := fakenode.New(t, 3)
	gate := n.Gate(cluster.Features{cluster.AppVersion(3)})
	n.StartPeer(2, wire.Hello{Features: cluster.Features{cluster.AppVersion(4)}}, 0)
	if _, err := gate.SupportedVersion(t.Context()); !errors.Is(err, live.ErrRefused) {
		t.Errorf("while a member is down: %v, want ErrRefused", err)
	}
	n.StartPeer(3, wire.Hello{Features: cluster.Features{cluster.AppVersion(2)}}, 0)
	if v, err := gate.SupportedVersion(t.Context()); v != 2 || err != nil {
		t.Errorf("version %d, %v, want 2", v, err)
	}
}
