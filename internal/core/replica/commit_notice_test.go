package replica

import (
	"maps"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

func TestCommitNoticeIsDeferrableUnlessTheFollowerWaits(t *testing.T) {
	w := newWorld(t, 1, 3, 3)
	leader := w.elect(1)
	w.ticks(5)
	for _, c := range []struct {
		name string
		do   func()
		want map[cluster.NodeID]int // deferrable batches by receiver
	}{
		{"write at 2", func() { w.nodes[2].proposeBytes([]byte("x")) }, map[cluster.NodeID]int{3: 1}},
		{"write at the leader", func() { leader.proposeBytes([]byte("x")) }, map[cluster.NodeID]int{2: 1, 3: 1}},
		{"read at 2", func() { w.nodes[2].read() }, nil},
		{"heartbeats", func() { w.ticks(3) }, nil},
	} {
		got := map[cluster.NodeID]int{}
		w.onSend = func(to cluster.NodeID, b *wire.Batch) {
			if b.Deferrable {
				got[to]++
			}
		}
		c.do()
		w.settle()
		if !maps.Equal(got, c.want) {
			t.Errorf("%s: deferrable batches %v, want %v", c.name, got, c.want)
		}
	}
}
