package replica

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// Release 0.6.0 refuses these changes when it applies them, unless their feature is earlier in the log.
func TestLeaderRequiresAFeatureOnceBeforeItsFirstUse(t *testing.T) {
	join := func(id cluster.NodeID, role cluster.NodeRole) []wire.Step {
		return []wire.Step{{Op: wire.OpAdd, Member: cluster.Member{ID: id, Name: id.String(), NodeRole: role}}}
	}
	for name, tt := range map[string]struct {
		c    wire.Change
		want cluster.Features
	}{
		"a data node":    {wire.Change{Steps: join(9, cluster.DataNode)}, nil},
		"a witness":      {wire.Change{Steps: join(9, cluster.Witness)}, cluster.Features{wire.FeatureNodeRoles}},
		"a read replica": {wire.Change{Steps: join(9, cluster.ReadReplica)}, cluster.Features{wire.FeatureNodeRoles}},
		"two settings": {
			wire.Change{Policy: map[string]string{"join": "open", "min-copies": "2"}},
			cluster.Features{wire.FeatureJoinPolicy, wire.FeatureNodeRoles},
		},
		"an invalid setting": {wire.Change{Policy: map[string]string{"join": "never"}}, nil},
	} {
		w := newWorld(t, 1, 3, 3)
		l := w.elect(1)
		w.nodes[3].crash() // a quorum is enough
		tt.c.Request = "first"
		l.rep.Change(1000, tt.c)
		w.ticks(5)
		m := w.nodes[2].rep.Membership()
		if !slices.Equal(m.Features, tt.want) {
			t.Errorf("%s: the cluster requires %q, want %q", name, m.Features, tt.want)
		}
		if tt.want != nil && (len(m.Outcomes) != len(tt.want)+1 || m.Outcomes[len(tt.want)] != replicated.Outcome{
			Request: "first", Index: m.Outcomes[len(tt.want)].Index,
		}) {
			t.Errorf("%s: the outcomes are %+v, want one for each feature and then the change", name, m.Outcomes)
		}
	}
}
