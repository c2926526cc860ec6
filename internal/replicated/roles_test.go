package replicated

import (
	"testing"

	"github.com/musterhq/muster/cluster"
)

func TestOnlyAReadReplicaMayChangeItsRole(t *testing.T) {
	roles := []cluster.NodeRole{cluster.DataNode, cluster.ReadReplica, cluster.Witness, "unknown"}
	for _, from := range roles {
		for _, to := range roles {
			want := from == to || from == cluster.ReadReplica && to == cluster.DataNode
			if got := MayBecome(from, to); got != want {
				t.Errorf("%s may become %s: %v, want %v", from, to, got, want)
			}
		}
	}
}
