package diagnose

import (
	"cmp"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
)

// Peer is the state of this node's connections with another member.
type Peer struct {
	cluster.Link
	Addr       string
	Refusal    *wire.Refusal // why the connection that this node dialled was refused, or nil
	OwnRefusal bool          // this node refused that connection, not the peer
	ClockAhead time.Duration // negative if the peer's clock is behind; 0 if the difference is small or unknown
}

// Refusal describes a node whose connections this node has refused lately.
type Refusal struct {
	ID         cluster.NodeID // 0 if the TLS handshake failed
	Name, Addr string
	Code       wire.RefusalCode
	Cause      string
	Attempts   int
	Age        time.Duration // of the last attempt
}

// reportDelay is how long a problem with a connection must last before it is reported, in
// milliseconds. While two nodes connect, one direction always works first.
const reportDelay = 3000

// whyPeers returns a reason for each peer without a working connection to this node.
func whyPeers(s *State) (out []event.Reason) {
	byName := func(a, b Peer) int { return cmp.Compare(s.name(a.Peer), s.name(b.Peer)) }
	for _, p := range slices.SortedStableFunc(slices.Values(s.Peers), byName) {
		key := linkProblem(s, p)
		if key == "" {
			continue
		}
		name, since := s.name(p.Peer), p.For
		if p.Connected {
			since = min(since, p.Silence())
		}
		facts := []any{"name", name, "node", name + " at " + p.Addr, "ID", p.Peer, "addr", p.Addr,
			"own addr", s.Status.Self.PeerAddr, "time", millis(since), "error", p.Err}
		if p.Refusal != nil {
			facts = append(facts, "cause", p.Refusal.Reason, "fix the cause", Fix(p.Refusal.Code))
		}
		out = append(out, About(p.Peer, p.Addr, key, facts...))
	}
	return out
}

// linkProblem returns the name of the message template (see [Reason]) that explains why the
// connection with p doesn't work, or "" if there is nothing to report.
func linkProblem(s *State, p Peer) string {
	member, _ := s.Membership.Member(p.Peer)
	replaced := func(m cluster.Member) bool { return m.Replaces == p.Peer }
	switch {
	case p.Connected && !p.Hears() && p.For >= reportDelay && p.Silence() >= reportDelay:
		return "one_way_link:silent"
	case p.Connected, p.Refusal == nil && p.Err == "":
		return ""
	case p.Refusal == nil && p.Hears() && p.For >= reportDelay:
		return "one_way_link"
	case p.Refusal == nil:
		return "peer_unreachable"
	case p.Refusal.Code.TLS():
		return string(p.Refusal.Code)
	case p.OwnRefusal && p.Refusal.Code == wire.RefusedRolledBack:
		return "peer_rolled_back"
	case p.Refusal.Code == wire.RefusedNotMe && slices.ContainsFunc(s.Membership.Members, replaced):
		return "" // the member came back with a new disk, and the leader explains that
	case p.Refusal.Code == wire.RefusedNotMe && s.Status.Leader == 0 && !p.Refusal.Member.IsZero() && !lostData(s, p):
		return "other_node_there:member"
	case p.Refusal.Code == wire.RefusedNotMe && s.Status.Leader == 0:
		return "other_node_there:no_leader"
	case p.Refusal.Code == wire.RefusedNotMe && member.Replaces != 0 && member.Replaces == p.Refusal.From.NodeID:
		return "other_node_there:returned"
	case p.Refusal.Code == wire.RefusedNotMe:
		return "other_node_there"
	case p.Refusal.Code.Temporary() && p.For < reportDelay:
		return "" // this should end soon without help
	case p.Refusal.Code == wire.RefusedMoving && p.OwnRefusal:
		return "peer_moving"
	case p.Refusal.Code == wire.RefusedMoving:
		return "peer_moving:self"
	case p.Refusal.Code == wire.RefusedRepairing:
		return "peer_damaged"
	case p.Refusal.Code.Temporary():
		return "peer_joining"
	case p.OwnRefusal:
		return "peer_refused"
	}
	return "peer_refuses"
}

// whyRefused returns a reason for each node that this node has refused lately, unless another
// reason explains it.
func whyRefused(s *State) (out []event.Reason) {
	for _, r := range s.Refusals {
		_, isMember := s.Membership.Member(r.ID)
		memberAddr := slices.ContainsFunc(s.Membership.Members, func(m cluster.Member) bool { return m.PeerAddr == r.Addr })
		dialRefused := slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.Peer == r.ID && p.Refusal != nil })
		switch {
		case r.Code.TLS() && memberAddr: // whyPeers explains it
		case r.Code.TLS():
			out = append(out, About(0, r.Addr, string(r.Code), "node", r.Addr, "cause", r.Cause))
		case isMember && (r.Code == wire.RefusedNotMe || dialRefused): // the peer or whyPeers explains it
		case r.Code == wire.RefusedClusterID && slices.Contains(s.OtherClusters, r.Addr): // conflict_two_clusters explains it
		default:
			key, name := "peer_refused:tries", cmp.Or(r.Name, r.ID.String())
			if r.Code == wire.RefusedRemoved {
				key = "removed_knocks"
			}
			out = append(out, About(r.ID, r.Addr, key, "node", name+" at "+r.Addr, "name", name, "cause", r.Cause,
				"tries", r.Attempts, "time", r.Age, "fix the cause", Fix(r.Code)))
		}
	}
	return out
}

// whyClocks returns a reason for each peer whose clock differs too much.
func whyClocks(s *State) (out []event.Reason) {
	for _, p := range s.Peers {
		if p.ClockAhead == 0 {
			continue
		}
		way := " ahead of"
		if p.ClockAhead < 0 {
			way = " behind"
		}
		difference := p.ClockAhead.Abs().Round(100*time.Millisecond).String() + way
		out = append(out, About(p.Peer, p.Addr, "clock_skew", "node", s.name(p.Peer)+" at "+p.Addr, "difference", difference))
	}
	return out
}
