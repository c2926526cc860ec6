package formation

import (
	"cmp"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// Durable is the saved state of a node's founding or joining. The caller stores it as JSON
// in the data directory. The zero value is the state of a node that has begun neither.
type Durable struct {
	Stage    wire.Stage  `json:"stage"`    // "" means wire.Blank
	Promised wire.Ballot `json:"promised"` // lower ballots are refused; never decreases
	Accepted wire.Ballot `json:"accepted"` // ballot of Genesis; zero if none was accepted
	// Genesis is the founding proposal that this node has accepted, an encoded
	// [wire.Genesis]. If Founded is set, the cluster was founded from it. The slice is
	// never modified.
	Genesis   []byte            `json:"genesis,omitempty"`
	ClusterID cluster.ClusterID `json:"cluster_id"`          // set for members, and kept after removal
	Founded   bool              `json:"founded,omitempty"`   // this node is a founder; false if it joined
	Tombstone uint64            `json:"tombstone,omitempty"` // log index of the removal, for stage wire.Removed
	// Abandoned holds the cluster IDs of the founding proposals that an operator has
	// abandoned at this node. They are never accepted again. See [Formation.Abandon]. The
	// slice is never modified.
	Abandoned []cluster.ClusterID `json:"abandoned,omitempty"`
	// Backup identifies the backup that this node was restored from or, for a member, that
	// its cluster was founded from. It is "" if there is none. See restored.go.
	Backup string `json:"backup,omitempty"`
	// Met lists the backup-restored nodes that this node saw before it became a member. The slice is never modified.
	Met []wire.Identity `json:"met_restored,omitempty"`
	// Evidence lists the signs of an existing cluster that this node saw before becoming a member. They keep the node
	// from founding a second cluster; see evidence.go. The slice is never modified.
	Evidence []Evidence `json:"cluster_evidence,omitempty"`
}

// stage returns d.Stage, or wire.Blank if it is empty.
func (d Durable) stage() wire.Stage { return cmp.Or(d.Stage, wire.Blank) }
