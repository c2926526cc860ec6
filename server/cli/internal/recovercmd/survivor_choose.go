package recovercmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/filekind"
	"github.com/musterhq/muster/server/internal/service/outage"
)

// Asked is a node whose state is known, either from its response or from its data directory.
type Asked struct {
	outage.Survivor
	Endpoint string `json:"endpoint,omitempty"` // "" if the node is stopped
	// Via is the name of the member at Endpoint, if that member has forwarded the request to this node.
	Via string `json:"via,omitempty"`

	Program filekind.Program `json:"-"`
}

// path returns the path of a request for a, which is sent to a.Endpoint.
func (a *Asked) path() string {
	if a.Via != "" {
		return outage.SurvivorPath + "?member=" + a.ID.String()
	}
	return outage.SurvivorPath
}

// canReform reports whether a runs, and the command can ask it to re-form the cluster.
func (a *Asked) canReform() bool { return a.Endpoint != "" && a.Via == "" && !a.MustStop }

// Unasked is a member whose state could not be queried or read from disk.
type Unasked struct {
	Name  string `json:"name"`
	Error string `json:"error"`
	// Runs is set if a node runs that may be the member.
	Runs bool `json:"runs,omitempty"`
	// Joins is set if an empty node responds at the member's peer address. That node will join the rebuilt cluster.
	Joins bool `json:"joins,omitempty"`

	Member cluster.Member `json:"-"`
}

// Survey is what is known about the members of a cluster that may have lost its majority.
type Survey struct {
	Survivors []Asked   `json:"survivors"` // the best one first; never empty
	Unasked   []Unasked `json:"unasked"`

	dialler string // the host of an unknown node that tries to reach the stopped best survivor, or ""
}

// Best returns the most up-to-date surviving member, from which the cluster should be rebuilt.
func (s *Survey) Best() *Asked { return &s.Survivors[0] }

// MissedGenerations returns how many earlier recoveries from a lost quorum the member with the best log has missed.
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
	reports := func(q outage.Quorum) int {
		return slices.IndexFunc(s.Survivors, func(a Asked) bool { return a.Quorum == q })
	}
	if i := reports(outage.Leader); i >= 0 {
		return fmt.Errorf("%w: %s has a leader", ErrQuorum, s.Survivors[i].Name)
	}
	if reports(outage.Blocked) >= 0 || slices.ContainsFunc(s.Survivors, func(a Asked) bool { return a.Duplicate }) {
		return nil
	}
	if i := reports(outage.Electing); i >= 0 {
		return fmt.Errorf("%w: %s is connected to a majority of the voters", ErrQuorum, s.Survivors[i].Name)
	}
	// Check whether the survivors could elect a leader without a recovery. The candidate is the most up-to-date intact
	// voter that stores data. A witness may have a newer log and refuse its vote, so count only voters that are not
	// ahead.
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

// countVoters counts the voters in the given member's view of the cluster. n is the number that survived and satisfy
// the predicate, and all is the total.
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

// MayLoseWrites reports whether the most up-to-date surviving member may lack a committed entry. It returns false only
// if every voter's whole log is known, and none is ahead. Checking one voter of each quorum is not enough: its disk may
// have been rolled back, or a missing voter may have rebuilt the cluster and continued alone.
func (s *Survey) MayLoseWrites() bool {
	best := s.Best()
	// Assume a loss if the list of voters may be wrong, for example because an uncommitted entry may change it, or if
	// members are already known to have lost writes.
	if best.Joint || best.Committed < best.LastIndex || best.BestCopy || s.MissedGenerations() > 0 {
		return true
	}
	n, all := s.countVoters(best, func(a *Asked) bool {
		return !a.LogInDoubt && a.Outdated == "" && best.CompareLog(&a.Inspection) >= 0
	})
	return n < all
}

// Rejoins reports whether the surviving member a rejoins by itself once the cluster is rebuilt from [Survey.Best].
func (s *Survey) Rejoins(a *Asked) bool {
	best := s.Best()
	if !a.NodeRole.StoresData() {
		self, _ := (&replicated.Membership{Members: a.Members}).Member(a.ID)
		return a.Outdated == "" && self.WitnessToken == ""
	}
	apart := a.ReformedBy != best.ReformedBy && a.ReformedBy != 0 && best.ReformedBy != 0 // older data has 0
	return a.Generation == best.Generation && !apart && best.CompareLog(&a.Inspection) >= 0 && a.Outdated == "" &&
		!a.BestCopy && a.Role() != 0
}

// Members returns the IDs, names and peer addresses of the nodes that may join the recovered cluster without approval.
func (s *Survey) Members() (members []cluster.Member) {
	for _, a := range s.Survivors {
		members = append(members, cluster.Member{ID: a.ID, Name: a.Name, PeerAddr: a.PeerAddr})
	}
	for _, u := range s.Unasked {
		if u.Joins {
			members = append(members, u.Member)
		}
	}
	return members
}
