package diagnose

import (
	"cmp"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reach"
)

// Peer is the state of this node's connections with another member.
type Peer struct {
	reach.Link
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

// reportDelay is how long a connection problem must last before it is reported, in milliseconds. It avoids false alarms
// while two nodes are connecting, when only one direction works at first.
const reportDelay = 3000

// whyPeers returns a reason for each peer without a working connection to this node.
func whyPeers(s *State) (out []event.Reason) {
	byName := func(a, b Peer) int { return cmp.Compare(s.name(a.Peer), s.name(b.Peer)) }
	for _, p := range slices.SortedStableFunc(slices.Values(s.Peers), byName) {
		if r := linkProblem(s, p); r.Code != "" {
			out = append(out, About(p.Peer, p.Addr, r))
		}
	}
	return out
}

// linkProblem explains why the connection with p doesn't work. It returns the zero Reason if
// there is nothing to report.
func linkProblem(s *State, p Peer) Reason {
	member, _ := s.Membership.Member(p.Peer)
	replaced := func(m cluster.Member) bool { return m.Replaces == p.Peer }
	name := s.name(p.Peer)
	node := name + " at " + p.Addr
	switch {
	case p.Reaches() && !p.Hears() && p.For >= reportDelay:
		return OneWayLinkSilent(node, millis(min(p.For, p.Silence())), name, s.Status.Self.PeerAddr)
	case p.Connected, p.Refusal == nil && p.Err == "":
		return Reason{}
	case p.Refusal == nil && p.Hears() && p.For >= reportDelay:
		return OneWayLink(node, millis(p.For), p.Err, p.Addr, name)
	case p.Refusal == nil && !p.Hears(): // the connection to a frozen peer stays open for some seconds
		return PeerUnreachable(node, millis(max(p.For, p.Silence())), p.Err)
	case p.Refusal == nil:
		return PeerUnreachable(node, millis(p.For), p.Err)
	case p.Refusal.Code == wire.RefusedOldGeneration && !p.OwnRefusal:
		return Reason{} // this node is about to stop, and the advice is not for the peer
	case p.Refusal.Code == wire.RefusedTLSToken && member.WitnessToken != "": // never advise a cluster token for it
		return PeerRefuses(node, p.Refusal.Reason, newWitness)
	case p.Refusal.Code.TLS():
		return TLSFailure(p.Refusal.Code, node, p.Refusal.Reason)
	case p.OwnRefusal && p.Refusal.Code == wire.RefusedRolledBack:
		return PeerRolledBack(node, p.Refusal.Reason, FixFor(p.Refusal.Code, name, member.WitnessToken))
	case p.Refusal.Code == wire.RefusedNotMe && slices.ContainsFunc(s.Membership.Members, replaced):
		return Reason{} // the member came back with a new disk, and the leader explains that
	case p.Refusal.Code == wire.RefusedNotMe && s.Status.Leader == 0 && !p.Refusal.Member.IsZero() && !lostData(s, p):
		return OtherNodeThereMember(name, p.Peer, p.Addr)
	case p.Refusal.Code == wire.RefusedNotMe && s.Status.Leader == 0:
		return OtherNodeThereNoLeader(name, p.Peer, p.Addr)
	case p.Refusal.Code == wire.RefusedNotMe && member.Replaces != 0 && member.Replaces == p.Refusal.From.NodeID:
		return OtherNodeThereReturned(name, p.Addr, p.Peer)
	case p.Refusal.Code == wire.RefusedNotMe:
		return OtherNodeThere(name, p.Peer, p.Addr)
	case p.Refusal.Code.Temporary() && p.For < reportDelay:
		return Reason{} // this should end soon without help
	case p.Refusal.Code == wire.RefusedMoving && p.OwnRefusal:
		return PeerMoving(node, p.Refusal.Reason)
	case p.Refusal.Code == wire.RefusedMoving:
		return PeerMovingSelf(node, p.Refusal.Reason)
	case p.Refusal.Code == wire.RefusedRepairing:
		return PeerDamaged(node, name)
	case p.Refusal.Code.Temporary():
		return PeerJoining(node, name)
	case p.OwnRefusal:
		return PeerRefused(node, p.Refusal.Reason, FixFor(p.Refusal.Code, name, member.WitnessToken))
	}
	return PeerRefuses(node, p.Refusal.Reason, Fix(p.Refusal.Code, name))
}

// TLSFailure explains why the TLS handshake with a node has failed.
func TLSFailure(code wire.RefusalCode, node, cause string) Reason {
	switch code {
	case wire.RefusedTLSExpired:
		return TLSCertificateExpired(node, cause)
	case wire.RefusedTLSNotYet:
		return TLSNotYetValid(node, cause)
	case wire.RefusedTLSAuthority:
		return TLSUnknownAuthority(node, cause)
	case wire.RefusedTLSExpected:
		return TLSExpected(node, cause)
	case wire.RefusedTLSToken:
		return TLSToken(node, cause)
	case wire.RefusedTLSClock:
		return TLSClock(node, cause)
	case wire.RefusedTLSFiles:
		return TLSFiles(node, cause)
	}
	return TLSCertificateRefused(node, cause)
}

// whyRefused returns a reason for each node that this node has refused lately, unless another
// reason explains it.
func whyRefused(s *State) (out []event.Reason) {
	for _, r := range s.Refusals {
		_, isMember := s.Membership.Member(r.ID)
		memberAddr := slices.ContainsFunc(s.Membership.Members, func(m cluster.Member) bool { return m.PeerAddr == r.Addr })
		dialRefused := slices.ContainsFunc(s.Peers, func(p Peer) bool { return p.Peer == r.ID && p.Refusal != nil })
		switch {
		case r.Code == wire.RefusedNewGeneration: // this node is about to stop
		case r.Code.TLS() && memberAddr: // whyPeers explains it
		case r.Code == wire.RefusedTLSToken && s.Status.Self.WitnessToken != "":
			// This witness refused a peer that doesn't know the witness token. That is normal, so don't report it: a
			// joining node dials all its seeds before it learns the token from the cluster.
		case r.Code.TLS():
			out = append(out, About(0, r.Addr, TLSFailure(r.Code, r.Addr, r.Cause)))
		case isMember && (r.Code == wire.RefusedNotMe || dialRefused): // the peer or whyPeers explains it
		case r.Code == wire.RefusedClusterID && slices.Contains(s.OtherClusters, r.Addr): // conflict_two_clusters explains it
		default:
			why, name := PeerRefusedTries, cmp.Or(r.Name, r.ID.String())
			if r.Code == wire.RefusedRemoved {
				why = RemovedKnocks
			}
			fix := FixFor(r.Code, name, s.witnessToken(r.ID))
			out = append(out, About(r.ID, r.Addr, why(name+" at "+r.Addr, r.Cause, r.Attempts, r.Age, fix)))
		}
	}
	return out
}

// witnessToken returns the ID of the witness token of a member or a removed member, or "".
func (s *State) witnessToken(id cluster.NodeID) string {
	if t, removed := s.Membership.Tombstone(id); removed {
		return t.WitnessToken
	}
	m, _ := s.Membership.Member(id)
	return m.WitnessToken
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
		out = append(out, About(p.Peer, p.Addr, ClockSkew(s.name(p.Peer)+" at "+p.Addr, difference)))
	}
	return out
}
