package survivor

import (
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/service/recovery"
)

// Asked is a node that has said what it has, or whose data directory was read.
type Asked struct {
	recovery.Survivor
	Endpoint string `json:"endpoint,omitempty"` // "" if the node is stopped
}

// Unasked is a member whose data is unknown.
type Unasked struct {
	Name  string `json:"name"`
	Error string `json:"error"`
	// Runs is set if a node responds at the member's peer address, and may have the member's data.
	Runs bool `json:"runs,omitempty"`
	// Joins is set if a node without data responds there, which will join the re-formed cluster.
	Joins bool `json:"joins,omitempty"`

	Member cluster.Member `json:"-"`
}

// Survey is what is known about the members of a cluster that may have lost its majority.
type Survey struct {
	Survivors []Asked   `json:"survivors"` // the best one first; never empty
	Unasked   []Unasked `json:"unasked"`
}

// Best returns the survivor that ranks highest.
func (s *Survey) Best() *Asked { return &s.Survivors[0] }

// MissedGenerations returns the number of recoveries that some survivor knows of, but the best survivor's log lacks.
func (s *Survey) MissedGenerations() uint64 {
	newest := s.Best().Generation
	for _, a := range s.Survivors {
		newest = max(newest, a.Generation+a.MissedGenerations)
	}
	return newest - s.Best().Generation
}

// ErrQuorum means that the cluster needs no recovery.
var ErrQuorum = errors.New("nothing was changed, because the cluster has a quorum")

// CheckQuorum returns [ErrQuorum] if the members have a leader, or can elect one.
func (s *Survey) CheckQuorum() error {
	reports := func(q recovery.Quorum) int {
		return slices.IndexFunc(s.Survivors, func(a Asked) bool { return a.Quorum == q })
	}
	if i := reports(recovery.Leader); i >= 0 {
		return fmt.Errorf("%w: %s has a leader", ErrQuorum, s.Survivors[i].Name)
	}
	if reports(recovery.Blocked) >= 0 {
		return nil
	}
	if i := reports(recovery.Electing); i >= 0 {
		return fmt.Errorf("%w: %s is connected to a majority of the voters", ErrQuorum, s.Survivors[i].Name)
	}
	// Only a voter with data can lead, and it gets no vote from a voter without data that is ahead of it.
	votes := func(a *Asked) bool {
		return a.Damage == "" && !a.LogInDoubt && a.Outdated == "" && !a.BestCopy && !a.Joint && a.Role() == cluster.Voter
	}
	i := slices.IndexFunc(s.Survivors, func(a Asked) bool { return a.Unfit == "" && votes(&a) })
	if i < 0 || s.Survivors[i].Generation < s.Best().Generation || s.MissedGenerations() > 0 {
		return nil
	}
	candidate := &s.Survivors[i]
	elects := func(a *Asked) bool { return votes(a) && candidate.CompareLog(&a.Inspection) >= 0 }
	if n, all := s.countVoters(candidate, elects); n > all/2 {
		return fmt.Errorf("%w: %d of %d voters have their data; start them, or repair the network between them", ErrQuorum, n, all)
	}
	return nil
}

// countVoters returns how many of the voters that the given member lists are survivors for which counts is true, and
// how many voters it lists.
func (s *Survey) countVoters(of *Asked, counts func(*Asked) bool) (n, all int) {
	for _, m := range of.Members {
		if m.Role != cluster.Voter {
			continue
		}
		if all++; slices.ContainsFunc(s.Survivors, func(a Asked) bool { return a.ID == m.ID && counts(&a) }) {
			n++
		}
	}
	return n, all
}

// MayLoseWrites reports whether the best survivor may lack a committed entry. That is ruled out only if the whole log of
// each voter is known, and none is ahead of the best one. A voter of each quorum is not enough: its disk may have been
// put back to an older state, or a missing voter may have re-formed the cluster and gone on alone.
func (s *Survey) MayLoseWrites() bool {
	best := s.Best()
	// An entry that is not known to be committed may change who the voters are.
	if best.Joint || best.Committed < best.LastIndex || best.BestCopy || s.MissedGenerations() > 0 {
		return true
	}
	n, all := s.countVoters(best, func(a *Asked) bool {
		return !a.LogInDoubt && a.Outdated == "" && best.CompareLog(&a.Inspection) >= 0
	})
	return n < all
}

// Rejoins reports whether a survivor joins by itself when the cluster is re-formed from the best one.
func (s *Survey) Rejoins(a *Asked) bool {
	best := s.Best()
	if !a.NodeRole.StoresData() {
		self, _ := (&cluster.Membership{Members: a.Members}).Member(a.ID)
		return a.Outdated == "" && self.WitnessToken == ""
	}
	return a.Generation == best.Generation && best.CompareLog(&a.Inspection) >= 0 && a.Outdated == "" && !a.BestCopy &&
		a.Role() != 0
}

// Members returns the names and the peer addresses of the nodes that need no approval to join the re-formed cluster.
func (s *Survey) Members() (members []cluster.Member) {
	for _, a := range s.Survivors {
		members = append(members, cluster.Member{Name: a.Name, PeerAddr: a.PeerAddr})
	}
	for _, u := range s.Unasked {
		if u.Joins {
			members = append(members, u.Member)
		}
	}
	return members
}
