package formation

import (
	"slices"

	"github.com/musterhq/muster/internal/network/wire"
)

// The functions here, and expander.read, attempts and faults, reduce the number
// of states without losing results. TestReductionsLoseNothing compares the
// reduced search with a complete one.

// isObsolete reports whether a request or response can't have any effect on its
// receiver any more, so that it makes no difference whether it is still in
// flight. The real code must agree.
func (w *expander) isObsolete(s *nodeState, n *historyRecord) bool {
	if n.kind == isResponse && s.ended(n.disk) {
		return true
	}
	if n.ballot.IsZero() || w.x.literal {
		return false
	}
	nothing := func(codes ...string) bool {
		r := w.result(s, arrives|input(n.id))
		return r.nothing(s) && (len(codes) == 0 || slices.Contains(codes, r.no))
	}
	switch {
	case n.kind == isResponse:
		old := s.n.f != nil && s.n.f.attempt != nil && n.ballot.Compare(s.n.f.attempt.ballot) < 0
		return old && nothing()
	case n.addressee() != s.n.cfg.Self.Incarnation: // and the addressed disk never returns
		return nothing(codeWrongDisk, codeNotBlank)
	case s.memberOf != nil: // it stays a member, and its next disk has another incarnation
		return nothing(codeNotBlank)
	case n.ballot.Compare(s.n.disk.Promised) < 0: // promises never decrease
		return nothing(codeBallotLow)
	}
	return false
}

// ended reports whether the node with this disk is no longer founding.
func (s *nodeState) ended(nth int) bool { return s.n.f == nil || s.nth != nth }

// joinObsolete reports whether a request to join isn't repeated any more.
func (n *historyRecord) joinObsolete(s *step) bool {
	return n.kind == isRequest && n.msg.req.Join != nil && n.from == s.host && s.to.ended(n.disk)
}

// isNews reports whether it makes a difference to a node to see a member. For a
// node that has accepted nothing, the only news is that there is another
// cluster. Only the response to a Probe tells of a cluster that it can join.
func (w *expander) isNews(s *nodeState, n *historyRecord) bool {
	if w.x.literal || s.n.disk.Stage == wire.Accepted {
		return true
	}
	return n.msg.resp.Probe != nil && !slices.ContainsFunc(s.n.f.peers, func(p peer) bool {
		return p.inCluster(s.n.cfg.Cluster) && p.hello.ClusterID == n.msg.hello.ClusterID
	})
}
