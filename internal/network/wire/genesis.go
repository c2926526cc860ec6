package wire

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
)

// Genesis is the record that founds a cluster. It is encoded only once, by the founder that
// proposes it, because the cluster's ID is the hash of the encoded bytes.
type Genesis struct {
	Protocol int        `json:"protocol"`
	Cluster  string     `json:"cluster"`
	Founders []Identity `json:"founders"` // sorted by incarnation, no duplicates, at least one
	Seeds    []string   `json:"seeds,omitempty"`
	Nonce    []byte     `json:"nonce"` // 16 random bytes

	// Term is the initial Raft term if the founders were restored from a backup, or 0.
	Term uint64 `json:"term,omitempty"`

	// Instead lists the earlier founding proposals that this one supersedes, oldest first, each represented by its
	// founders. A founder may accept this proposal even if it has already accepted one of those.
	Instead [][]Identity `json:"instead,omitempty"`
}

// Encode returns the encoding of g that is used for hashing, storage and transmission.
func (g Genesis) Encode() []byte {
	b, err := json.Marshal(g)
	if err != nil {
		panic(fmt.Sprintf("wire: encode genesis: %v", err)) // never fails for these types
	}
	return b
}

// DecodeGenesis decodes and checks the result of [Genesis.Encode].
func DecodeGenesis(b []byte) (Genesis, error) {
	var g Genesis
	if err := json.Unmarshal(b, &g); err != nil {
		return Genesis{}, fmt.Errorf("decode genesis: %w", err)
	}
	if len(FirstVoters(g.Founders)) == 0 {
		return Genesis{}, fmt.Errorf("decode genesis: no founders with data")
	}
	for i, f := range g.Founders {
		if f.Incarnation.IsZero() || f.NodeID != f.Incarnation.NodeID() {
			return Genesis{}, fmt.Errorf("decode genesis: founder %d: node ID %s does not match the ID of its data directory", i, f.NodeID)
		}
		if i > 0 && g.Founders[i-1].Incarnation.Compare(f.Incarnation) >= 0 {
			return Genesis{}, fmt.Errorf("decode genesis: founders are not sorted or not distinct")
		}
	}
	return g, nil
}

// GenesisID returns the ID of the cluster with the encoded genesis record b.
func GenesisID(b []byte) cluster.ClusterID {
	sum := sha256.Sum256(b)
	return cluster.ClusterID(sum[:16])
}

// Membership returns the members at index 1: all founders, with the roles that [FirstVoters] gives them.
func (g Genesis) Membership(id cluster.ClusterID) replicated.Membership {
	m := replicated.Membership{Cluster: g.Cluster, ID: id, Features: g.Features()}
	for _, f := range g.Founders {
		m.Put(f.Member(cluster.Learner))
	}
	for _, f := range FirstVoters(g.Founders) {
		m.Put(f.Member(cluster.Voter))
	}
	return m
}

// FirstVoters returns the initial voters of a new cluster: all founders that may lead. If their number is even, it adds
// the first witness, if any, as a tie-breaker. The result is empty if no founder may lead.
func FirstVoters(founders []Identity) []Identity {
	voters := slices.DeleteFunc(slices.Clone(founders), func(f Identity) bool { return !f.NodeRole.MayLead() })
	i := slices.IndexFunc(founders, func(f Identity) bool { return f.NodeRole.MayVote() && !f.NodeRole.StoresData() })
	if i >= 0 && len(voters) > 0 && len(voters)%2 == 0 {
		voters = append(voters, founders[i])
	}
	return voters
}

// Features returns the features required by the founders' roles.
func (g Genesis) Features() (needed cluster.Features) {
	for _, founder := range g.Founders {
		needed = WithFeatures(needed, RoleFeature(founder.NodeRole))
	}
	return needed
}

// Has reports whether the node with the given data directory ID is one of the founders.
func (g Genesis) Has(inc cluster.Incarnation) bool {
	return slices.ContainsFunc(g.Founders, func(f Identity) bool { return f.Incarnation == inc })
}

// Member returns a member with this identity and the given role.
func (i Identity) Member(role cluster.Role) cluster.Member {
	return cluster.Member{
		ID: i.NodeID, Incarnation: i.Incarnation, Name: i.Name,
		PeerAddr: i.PeerAddr, ClientAddr: i.ClientAddr, ClientMore: i.ClientMore, Zone: i.Zone, Role: role, NodeRole: i.NodeRole,
		WitnessToken: i.WitnessToken,
	}
}
