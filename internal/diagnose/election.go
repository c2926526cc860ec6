package diagnose

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reach"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/units"
)

// stuckElection is the time without a leader after which an election counts as stuck, in
// milliseconds.
const stuckElection = 10_000

// whyNoLeader returns the reasons why there is no leader, as far as this node knows.
func whyNoLeader(s *State) []event.Reason {
	if len(s.Membership.Members) == 1 && has(s.Core, reasoncode.ConflictReformedTwice) {
		return nil // this member holds no election, and that reason says why
	}
	self, known := s.Membership.Member(s.Status.Self.ID)
	if !known || s.Status.Applied == 0 {
		return []event.Reason{WaitingForLeader(s.Status.Self.PeerAddr)}
	}
	voters, up, refused, missing := countVoters(s)
	need, e := voters/2+1, s.Reach.Election
	since, missingText := millis(e.Leaderless), strings.Join(missing, ", ")
	var r Reason
	switch lost := lostVoters(s); {
	case up < need && voters-len(lost) < need:
		r = NoQuorumReachableLost(since, e.Term, up, voters, need, missingText, lost, s.Status.Cluster)
	case up < need && refused == len(missing) && !slices.ContainsFunc(s.Peers, otherNodeThere):
		r = NoQuorumReachableRefused(since, e.Term, up, voters, need, missingText)
	case up == 0 && len(s.Membership.Policy.VoterZones) > 0:
		r = NoQuorumReachableStandby(since, e.Term, up, voters, need, missingText, s.Status.Cluster)
	case up < need:
		r = NoQuorumReachable(since, e.Term, up, voters, need, missingText, need-up, s.Status.Cluster)
	case has(s.Core, reasoncode.LogInDoubt), has(s.Core, reasoncode.WitnessAhead):
		return nil // that reason says why the elections fail
	case e.Leaderless > stuckElection:
		r = NoLeaderStuck(since, e.Term, up, voters, need)
	default:
		r = NoLeader(since, e.Term, up, voters, need)
	}
	if !self.NodeRole.StoresData() && refused < len(missing) { // it can neither lead nor be re-formed
		r.WayOut = string(WitnessWaits())
	}
	r.Text += votesText(e, self.ID, s.name)
	if up < need {
		return []event.Reason{r}
	}
	return append([]event.Reason{r}, splitReason(votesSeen(e, self.ID), e.Term, voters, s.name)...)
}

// countVoters counts all voters, those that this node can reach (including itself), and those
// whose connections are refused. missing describes each voter that this node can't reach.
func countVoters(s *State) (voters, up, refused int, missing []string) {
	for _, m := range s.MembersByName() {
		if m.Role != cluster.Voter {
			continue
		}
		voters++
		l, ok := s.Reach.Link(m.ID)
		if m.ID == s.Status.Self.ID || ok && l.Reaches() {
			up++
			continue
		}
		why := "not connected yet"
		switch {
		case l.Connected:
			why, l.For = "no response", l.Silence()
		case l.Refused:
			why = "refused, see below"
			refused++
		case l.Err != "":
			why = l.Err
		}
		missing = append(missing, fmt.Sprintf("%s at %s (for %s: %s)", m.Name, m.PeerAddr, units.Span(l.For), why))
	}
	return voters, up, refused, missing
}

// lostVoters returns the names of the voters that seem to have lost their data: a new node
// has taken the voter's name or address, or the voter runs on an old copy of its disk.
func lostVoters(s *State) (names []string) {
	for _, m := range s.MembersByName() {
		if l, _ := s.Reach.Link(m.ID); m.Role != cluster.Voter || m.ID == s.Status.Self.ID || l.Connected {
			continue
		}
		replaced := slices.ContainsFunc(s.Membership.Members, func(o cluster.Member) bool { return o.Replaces == m.ID })
		// Check the refused connections too. A node that is refused because its disk was rolled back stops, and leaves
		// no other evidence.
		outdated := slices.ContainsFunc(s.Refusals, func(r Refusal) bool { return r.ID == m.ID && r.Code == wire.RefusedRolledBack })
		if replaced || outdated || slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.Peer == m.ID && lostData(s, p) }) {
			names = append(names, m.Name)
		}
	}
	return names
}

// otherNodeThere reports whether a different node now responds at p's address.
func otherNodeThere(p Peer) bool { return p.Refusal != nil && p.Refusal.Code == wire.RefusedNotMe }

// lostData reports whether p seems to have restarted with a wiped or rolled-back disk.
func lostData(s *State, p Peer) bool {
	switch {
	case p.Refusal == nil:
		return false
	case otherNodeThere(p):
		// A different node responds at p's address. Assume that p was wiped only if that node is a learner or has no
		// cluster. A voter may simply have swapped addresses with p, and an unknown member may be part of a cluster
		// that is running without this node.
		there, _ := s.Membership.Member(p.Refusal.From.NodeID)
		return p.Refusal.Member.IsZero() || there.Role == cluster.Learner
	}
	return p.OwnRefusal && p.Refusal.Code == wire.RefusedRolledBack
}

// votesText returns the known votes as the end of a sentence, or "" if there are none.
func votesText(e reach.Election, self cluster.NodeID, name func(cluster.NodeID) string) string {
	var parts []string
	if e.Vote == self {
		parts = append(parts, fmt.Sprintf("this node voted for itself in term %d", e.Term))
	} else if e.Vote != 0 {
		parts = append(parts, fmt.Sprintf("this node voted for %s in term %d", name(e.Vote), e.Term))
	}
	ballots := slices.SortedStableFunc(slices.Values(e.Ballots), func(a, b reach.Ballot) int {
		return cmp.Or(strings.Compare(name(a.Candidate), name(b.Candidate)), strings.Compare(name(a.Voter), name(b.Voter)))
	})
	for _, b := range ballots {
		overtaken := func(x reach.Ballot) bool {
			return b.Poll && !x.Poll && x.Candidate == b.Candidate && x.Voter == b.Voter && x.Term >= b.Term
		}
		if slices.ContainsFunc(ballots, overtaken) || b.Granted && !b.Poll && b.Voter == self && b.Candidate == e.Vote {
			continue // the real vote that followed this pre-vote is listed, or the first part says the same
		}
		parts = append(parts, ballotText(b, self, name))
	}
	if len(parts) == 0 {
		return ""
	}
	return "; " + strings.Join(parts, "; ")
}

func ballotText(b reach.Ballot, self cluster.NodeID, name func(cluster.NodeID) string) string {
	who := func(id cluster.NodeID) string {
		if id == self {
			return "this node"
		}
		return name(id)
	}
	did := "voted for"
	switch {
	case b.Poll && b.Granted:
		did = "would vote for"
	case b.Poll:
		did = "would not vote for"
	case !b.Granted:
		did = "did not vote for"
	}
	return fmt.Sprintf("%s %s %s in term %d (asked %s ago%s)", who(b.Voter), did, who(b.Candidate), b.Term,
		units.Span(b.Ago), refusalText(b))
}

func refusalText(b reach.Ballot) string {
	switch b.Why {
	case reach.RefusedVoted:
		return "; it had voted for another candidate"
	case reach.RefusedLogBehind:
		return "; the candidate's log is behind"
	case reach.RefusedHearsLeader:
		return "; it had a leader"
	case reach.RefusedOldTerm:
		return "; that term was over"
	}
	return ""
}

// votesSeen returns the candidate that each voter voted for in the current term, as far as
// this node has seen.
func votesSeen(e reach.Election, self cluster.NodeID) map[cluster.NodeID]cluster.NodeID {
	votes := map[cluster.NodeID]cluster.NodeID{}
	for _, b := range e.Ballots {
		if b.Poll || b.Term != e.Term {
			continue
		}
		votes[b.Candidate] = b.Candidate // a candidate votes for itself
		if b.Granted {
			votes[b.Voter] = b.Candidate
		}
	}
	if e.Vote != 0 {
		votes[self] = e.Vote
	}
	return votes
}

// splitReason diagnoses a split vote: several candidates have votes, but none can reach a majority. The votes map says
// whom each voter voted for.
func splitReason(votes map[cluster.NodeID]cluster.NodeID, term uint64, voters int, name func(cluster.NodeID) string) []event.Reason {
	count := map[cluster.NodeID]int{}
	for _, c := range votes {
		count[c]++
	}
	var parts []string
	open := voters - len(votes) // voters whose vote is unknown
	candidates := slices.SortedFunc(maps.Keys(count), func(a, b cluster.NodeID) int { return strings.Compare(name(a), name(b)) })
	for _, c := range candidates {
		if count[c]+open > voters/2 {
			return nil
		}
		parts = append(parts, fmt.Sprintf("%s has %d", name(c), count[c]))
	}
	if len(parts) < 2 {
		return nil
	}
	return []event.Reason{VoteSplit(term, strings.Join(parts, ", "), voters/2+1)}
}

// whyLeaderNotHeard returns a diagnosis for each member that has been leaderless for a while, even though another
// member sees a leader.
func whyLeaderNotHeard(s *State, seen map[cluster.NodeID]*reach.Report) []event.Reason {
	var leader cluster.NodeID
	term := uint64(0)
	for _, r := range seen {
		// A member may still name a leader that has stopped or stepped down.
		l, _ := r.Link(r.Leader)
		leads := l.Hears()
		if own := seen[r.Leader]; own != nil {
			leads = own.Leader == r.Leader
		}
		if leads && r.Election.Term >= term {
			leader, term = r.Leader, r.Election.Term
		}
	}
	if leader == 0 {
		return nil
	}
	var out []event.Reason
	for _, m := range s.MembersByName() {
		r := seen[m.ID]
		if r == nil || r.Leader != 0 || r.Election.Leaderless < reportDelay {
			continue
		}
		out = append(out, About(m.ID, m.PeerAddr, LeaderNotHeard(s.name(leader), term, m.Name, millis(r.Election.Leaderless))))
	}
	return out
}

// votesOf returns the candidate that each member says it voted for in the latest term, and
// that term.
func votesOf(seen map[cluster.NodeID]*reach.Report) (votes map[cluster.NodeID]cluster.NodeID, term uint64) {
	for _, r := range seen {
		term = max(term, r.Election.Term)
	}
	votes = map[cluster.NodeID]cluster.NodeID{}
	for id, r := range seen {
		if r.Election.Term == term && r.Election.Vote != 0 {
			votes[id] = r.Election.Vote
		}
	}
	return votes, term
}
