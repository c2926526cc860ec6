package membership

import (
	"errors"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// joinCase is the input of PlanJoin.
type joinCase struct {
	JoinState
	join wire.Join
}

// newJoinCase returns a request that the leader n1 accepts: n3 has had its turn, and has responded to the probe.
func newJoinCase() *joinCase {
	node := wire.Identity{Name: "n3", PeerAddr: "n3:1", Incarnation: cluster.Incarnation{3}}
	node.NodeID = node.Incarnation.NodeID()
	members := []cluster.Member{{ID: 1, Name: "n1", PeerAddr: "n1:1"}, {ID: 2, Name: "n2", PeerAddr: "n2:1"}}
	return &joinCase{
		JoinState: JoinState{
			Self: 1, Leader: 1, InCluster: true, Cluster: "c", Membership: &replicated.Membership{Members: members},
			Sender: node.Incarnation, Turn: &JoinTurn{}, Probe: &ProbeResult{Node: node}, KnowsMembership: true,
		},
		join: wire.Join{Self: node, Cluster: "c"},
	}
}

func TestPlanJoin(t *testing.T) {
	type edit = func(*joinCase)
	var (
		fresh        = func(c *joinCase) { c.Turn, c.Probe = nil, nil }
		unprobed     = func(c *joinCase) { c.Probe = nil }
		follower     = func(c *joinCase) { c.Leader, c.KnowsMembership = 2, false }
		forwarded    = func(c *joinCase) { c.join.Forwarded, c.Sender, c.SenderListed = true, cluster.Incarnation{2}, true }
		unlisted     = func(c *joinCase) { c.SenderListed = false }
		joined       = func(c *joinCase) { c.Membership.Put(c.join.Self.Member(cluster.Learner)) }
		witness      = func(c *joinCase) { c.join.Self.NodeRole = cluster.Witness }
		sameName     = func(c *joinCase) { c.join.Self.Name = "n2" }
		sameAddr     = func(c *joinCase) { c.join.Self.PeerAddr = "n2:1" }
		unreachable  = func(c *joinCase) { c.Probe.Err = errors.New("timeout") }
		restored     = func(c *joinCase) { c.RestoredKeyring = true }
		approvedOnly = func(c *joinCase) { c.Configured.Join = cluster.JoinApproved }
		joinOpen     = func(c *joinCase) { c.Membership.Policy.Join = cluster.JoinOpen }
		confidential = func(c *joinCase) { c.Confidential = true }
		trusted      = func(c *joinCase) { c.PeersTrusted = true }
		leaderOpen   = func(c *joinCase) { c.OpenPort = true }
		nodeOpen     = func(c *joinCase) { c.join.OpenPort = true }
		listedOnly   = func(c *joinCase) { c.Configured.ListedOnly = true }
		seed         = func(c *joinCase) { c.Seeds = []string{"N3:1"} }
		dropped      = func(c *joinCase) { c.Dropped = map[cluster.NodeID]string{5: "n3:1"} }
		survivor     = func(c *joinCase) {
			c.Membership.Rejoin = replicated.Rejoin{Index: 5, Approved: map[string]string{"n3": "n3:1"}}
		}
	)
	removed := func(name string, at uint64) edit {
		return func(c *joinCase) {
			c.Membership.Removed = append(c.Membership.Removed, cluster.Tombstone{ID: cluster.NodeID(at), Name: name, Index: at})
		}
	}
	turn := func(newcomers, ahead int) edit { return func(c *joinCase) { c.Turn = &JoinTurn{newcomers, ahead} } }
	const needsApproval = `not_approved: a node named "n3" at n3:1 asks to join, and needs approval because it could`

	for _, tt := range []struct {
		name   string
		edits  []edit
		action JoinAction
		reason string // the beginning of "code: text"
	}{
		{"no cluster", []edit{fresh, func(c *joinCase) { c.InCluster = false }}, JoinWait, "not_a_member: this node"},
		{"other cluster", []edit{fresh, func(c *joinCase) { c.join.Cluster = "d" }}, JoinRefuse, `cluster_name: this cluster is named "c"`},
		{"other sender", []edit{fresh, joined, func(c *joinCase) { c.Sender[0]++ }}, JoinRefuse, "identity: the request"},
		{"forwarded by a stranger", []edit{fresh, joined, forwarded, unlisted}, JoinWait, "not_a_member: the sender"},
		{"wrong ID", []edit{fresh, func(c *joinCase) { c.join.Self.NodeID = 2 }}, JoinRefuse, "identity: the node ID"},

		{"no leader", []edit{fresh, func(c *joinCase) { c.Leader = 0 }}, JoinWait, "no_leader: the cluster"},
		{"follower", []edit{fresh, follower}, JoinForward, ""},
		{"forwarded to a follower", []edit{fresh, follower, forwarded}, JoinWait, "leadership_moved:"},
		{"forwarded to the leader", []edit{forwarded}, JoinAdd, ""},

		{"repeated request", []edit{fresh, joined, approvedOnly}, JoinAdd, ""},
		{"witness replaces data member", []edit{fresh, sameName, witness}, JoinRefuse, "node_role: the member n2"},
		{"data member replaces witness", []edit{fresh, sameName, func(c *joinCase) { c.Membership.Members[1].NodeRole = cluster.Witness }},
			JoinRefuse, "node_role: the member n2"},

		{"first request", []edit{fresh}, JoinEnqueue, ""},
		{"turn has come", []edit{unprobed, turn(MaxNewcomers-2, 1)}, JoinProbe, ""},
		{"no turn yet", []edit{unprobed, turn(MaxNewcomers-1, 3)}, JoinWait,
			"rate_limited: 8 new members are catching up, which is the maximum; 2 nodes"},
		{"no approval before the probe", []edit{unprobed, approvedOnly}, JoinProbe, ""},
		{"unreachable", []edit{unreachable, approvedOnly}, JoinWait, "unreachable: the leader can't reach"},
		{"other node responds", []edit{func(c *joinCase) { c.Probe.Node.Incarnation[0]++ }}, JoinWait, "unreachable: another node"},

		{"leadership lost during the probe", []edit{follower}, JoinWait, "no_leader: the leader has just changed"},
		{"removal pending", []edit{func(c *joinCase) { c.Restricting = true }}, JoinWait, "change_pending: a member"},
		{"authority not stored", []edit{restored}, JoinWait, "change_pending: the restored"},
		{"authority stored", []edit{restored, func(c *joinCase) { c.Membership.KeyringVersion = 1 }}, JoinAdd, ""},

		{"default", nil, JoinAdd, ""},
		{"confidential", []edit{confidential}, JoinWait, needsApproval},
		{"confidential, with a token", []edit{confidential, trusted, nodeOpen}, JoinAdd, ""},
		{"join=approved, with a token", []edit{approvedOnly, confidential, trusted}, JoinWait, needsApproval},
		{"join=open overrides all", []edit{joinOpen, approvedOnly, confidential, leaderOpen, listedOnly}, JoinAdd, ""},
		{"witness token", []edit{approvedOnly, listedOnly, func(c *joinCase) { c.join.Self.WitnessToken = "t" }}, JoinAdd, ""},

		{"leader's port is open", []edit{leaderOpen, nodeOpen}, JoinWait, needsApproval},
		{"node's port is open", []edit{nodeOpen}, JoinWait, strings.TrimSuffix(needsApproval, "it could") + "anyone who"},
		{"open ports are wanted", []edit{nodeOpen, func(c *joinCase) { c.OpenPortWanted = true }}, JoinAdd, ""},
		{"dropped", []edit{leaderOpen, dropped, removed("n3", 5)}, JoinAdd, ""},
		{"dropped, then removed", []edit{leaderOpen, dropped, removed("n3", 5), removed("n3", 9)}, JoinWait, needsApproval},
		{"dropped, but confidential", []edit{leaderOpen, dropped, removed("n3", 5), confidential}, JoinWait, needsApproval},

		{"leader is listed-only", []edit{listedOnly, seed}, JoinWait, needsApproval},
		{"node is listed-only", []edit{func(c *joinCase) { c.join.ListedOnly = true }}, JoinWait, needsApproval},
		{"listed name", []edit{listedOnly, sameName}, JoinAdd, ""},
		{"listed name, but join=approved", []edit{listedOnly, sameName, approvedOnly}, JoinWait, "not_approved:"},
		{"seed of a restore", []edit{listedOnly, func(c *joinCase) { c.RestoreSeeds = []string{"n3:1"} }}, JoinAdd, ""},

		{"announced", []edit{approvedOnly, func(c *joinCase) {
			c.Membership.Announced = []cluster.Announced{{ID: 7, PeerURLs: []string{"http://n3:1"}}}
		}},
			JoinAdd, ""},
		{"approval held", []edit{approvedOnly, func(c *joinCase) { c.ApprovalHeld = true }}, JoinAdd, ""},
		{"wiped member", []edit{approvedOnly, sameAddr, sameName}, JoinAdd, ""},
		{"another member's address", []edit{approvedOnly, sameAddr, func(c *joinCase) { c.Seeds = []string{"n2:1"} }}, JoinWait,
			`not_approved: a node named "n3" asks to join at n2:1, which is the address of member n2`},
		{"survivor", []edit{approvedOnly, survivor, removed("n3", 5)}, JoinAdd, ""},
		{"survivor, removed later", []edit{approvedOnly, survivor, removed("n3", 6)}, JoinWait, needsApproval},
		{"seed", []edit{approvedOnly, seed}, JoinAdd, ""},
		{"seed after a removal", []edit{approvedOnly, seed, removed("n9", 5)}, JoinWait, needsApproval},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := newJoinCase()
			for _, edit := range tt.edits {
				edit(c)
			}
			action, why := PlanJoin(c.JoinState, c.join)
			if got := why.Code + ": " + why.Text; action != tt.action || !strings.HasPrefix(got, tt.reason) || tt.reason == "" && got != ": " {
				t.Errorf("got action %d and reason %q, want %d and %q", action, got, tt.action, tt.reason)
			}
		})
	}
}
