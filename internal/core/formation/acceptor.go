package formation

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
)

// Codes with which a node refuses to take part in founding. They are stable.
const (
	codeBallotLow         = "ballot_low"
	codeNotBlank          = "not_blank"
	codeWrongDisk         = "wrong_disk"
	codeSeeds             = "seeds_differ"
	codeExpect            = "expect_differs"
	codeUnseen            = "founder_unseen"
	codeTooMany           = "too_many_eligible"
	codeAcceptedElsewhere = "accepted_elsewhere"
	codeName              = "name_differs"
	codeJoinOnly          = "join_only"
	codeSingle            = "single"
	codeCluster           = "sees_cluster"
	codeMalformed         = "malformed"
	codeNotAccepted       = "not_accepted"
	codePinned            = "pinned"
	codeRestored          = "restored"
	codeOpenPort          = "open_port"
	codeHeld              = "held"
)

// handlePrepare responds to a Prepare request. A new promise is durable before the response
// is sent, because the caller writes [Effects.Save] before it sends anything.
func (f *Formation) handlePrepare(h wire.Hello, r wire.Prepare) wire.Promise {
	code, why := f.checkPrepare(h, r)
	// Refuse a ballot below the promised one, as in Paxos: the coordinator of the promised ballot relies on this node
	// accepting no older proposal. An equal ballot is a retry.
	if code == "" && r.Ballot.Compare(f.d.Promised) < 0 {
		code, why = codeBallotLow, fmt.Sprintf("this node has already promised attempt %d", f.d.Promised.Counter)
	}
	if code != "" {
		return wire.Promise{Ballot: f.d.Promised, Code: code, Refused: why}
	}
	if r.Ballot != f.d.Promised {
		f.recordPromise(r.Ballot)
		if f.attempt != nil {
			f.preempted++
		}
		// Cancel this node's own founding attempt, which has a lower ballot. Otherwise handlePromise would accept that
		// attempt's proposal and break the promise just made.
		f.attempt, f.idleTicks, f.otherAttempt = nil, 0, true
	}
	// Report the accepted proposal: it may already have founded a cluster, and no other node may remember it.
	return wire.Promise{Ballot: r.Ballot, Accepted: f.d.Accepted, Genesis: f.d.Genesis}
}

// recordPromise records that this node has promised ballot b.
func (f *Formation) recordPromise(b wire.Ballot) {
	// The promise must survive a crash. Otherwise this node could accept a lower ballot, or use its own ballot again
	// for another genesis record.
	f.d.Promised, f.dirty = b, true
	f.highest = max(f.highest, b.Counter)
	if f.d.Stage == wire.Blank {
		f.d.Stage = wire.Promised
	}
}

// checkPrepare checks everything in a Prepare except whether its ballot is high
// enough. It returns an empty code if this node may promise.
func (f *Formation) checkPrepare(h wire.Hello, r wire.Prepare) (code, why string) {
	if code, why = f.checkMayFound(); code != "" {
		return code, why
	}
	self := f.cfg.Self.Incarnation
	named := func(i wire.Identity) bool { return i.Incarnation == self && i.NodeRole == f.cfg.Self.NodeRole }
	sorted := slices.IsSortedFunc(r.Founders, func(a, b wire.Identity) int { return a.Incarnation.Compare(b.Incarnation) })
	switch {
	case r.To != self:
		// The request is for another data directory. A node with a new disk doesn't know which proposals it accepted
		// with the old disk, so it must refuse.
		return codeWrongDisk, fmt.Sprintf("the node at this address has another data directory now (incarnation %s)", self)
	case h.Cluster != f.cfg.Cluster:
		return codeName, fmt.Sprintf("this node belongs to a cluster named %q", f.cfg.Cluster)
	case f.cfg.Mode == fromBackup:
		return f.checkRestoredFounders(r.Founders)
	case r.Expect != f.cfg.Expect:
		return codeExpect, f.describeFounding()
	case f.cfg.Mode == Static && !sameSet(f.cfg.Seeds, r.Seeds):
		// Require equal seed lists, so that every attempt asks the same nodes and finds the proposals accepted earlier.
		return codeSeeds, f.describeFounding()
	case !sorted, !slices.ContainsFunc(r.Founders, named), r.Ballot.Node != h.Self.Incarnation:
		return codeMalformed, "the founders are not sorted, or this node or the coordinator is not among them"
	case f.cfg.Mode == Dynamic:
		return f.checkFounders(r.Founders)
	case len(r.Founders) != len(f.cfg.Seeds):
		// Every seed must be a founder, because an omitted seed may be the only node that remembers a cluster.
		return codeSeeds, fmt.Sprintf("%d founders for %d seeds", len(r.Founders), len(f.cfg.Seeds))
	}
	return "", ""
}

// describeFounding returns this node's seeds or, in Dynamic mode, its expected number
// of founders, as text for messages.
func (f *Formation) describeFounding() string {
	if f.cfg.Mode == Dynamic {
		return fmt.Sprintf("this node expects %d founders", f.cfg.Expect)
	}
	return fmt.Sprintf("this node's seeds are %s", diagnose.List(f.cfg.Seeds))
}

// checkMayFound returns a refusal code and an explanation if this node can't take part
// in founding a cluster now. Otherwise both are empty.
func (f *Formation) checkMayFound() (code, why string) {
	switch {
	case f.cfg.Mode == JoinOnly:
		return codeJoinOnly, "this node was started only to join, and founds no cluster"
	case f.cfg.Mode == Single:
		return codeSingle, "this node was started to found a cluster alone"
	case f.pinned():
		return codePinned, fmt.Sprintf("this node's pin file says that the node was in cluster %s, so it founds no other", f.cfg.Pin)
	case f.seesCluster():
		return codeCluster, "this node sees a cluster with that name and will join it instead of founding another"
	case f.hasEvidence():
		return codeCluster, f.explainEvidence()[0].Text
	case f.awaitedRestored() != nil:
		return codeRestored, f.explainRestored(*f.awaitedRestored()).Text
	case f.joinsOnly():
		return codeJoinOnly, "this node was told that the cluster exists, and too few of its seeds are new"
	case f.Forbidden():
		return codeOpenPort, diagnose.OpenPortFounder(f.cfg.OpenPorts).Text
	case f.held():
		return codeHeld, f.cfg.Hold.Text
	case f.genesisUnreadable():
		return codeMalformed, "this node can't read the genesis that it accepted"
	}
	return "", ""
}

// handleAccept responds to an Accept request. This node accepts the founding proposal
// only at exactly the ballot that it has promised, because the coordinator chose the
// proposal from the promises of all founders.
func (f *Formation) handleAccept(r wire.Accept) wire.AcceptReply {
	code, why := f.checkAccept(r)
	if code != "" {
		return wire.AcceptReply{Ballot: f.d.Promised, Code: code, Refused: why}
	}
	f.recordAccept(r.Ballot, r.Genesis)
	return wire.AcceptReply{Ballot: r.Ballot}
}

// recordAccept records that this node has accepted a founding proposal at ballot b.
// raw is the proposal, an encoded [wire.Genesis].
func (f *Formation) recordAccept(b wire.Ballot, raw []byte) {
	if f.d.Accepted == b && bytes.Equal(f.d.Genesis, raw) {
		return
	}
	// Save the accepted proposal before responding. Once the coordinator has the response, the cluster may exist, and
	// this node must not help to found a second one after a crash.
	f.d.Stage, f.d.Accepted, f.d.Genesis, f.dirty = wire.Accepted, b, raw, true
	f.setAccepted()
	f.idleTicks = 0
}

func (f *Formation) checkAccept(r wire.Accept) (code, why string) {
	// Check again, because this node may have learned of a cluster since its promise.
	if code, why = f.checkMayFound(); code != "" {
		return code, why
	}
	self := f.cfg.Self.Incarnation
	switch {
	case r.To != self:
		return codeWrongDisk, fmt.Sprintf("the node at this address has another data directory now (incarnation %s)", self)
	case r.Ballot.IsZero() || r.Ballot != f.d.Promised:
		// Accept only the promised ballot. A lower one breaks the promise, and a higher one lacks this node's promise.
		return codeBallotLow, fmt.Sprintf("this node has promised attempt %d, not this one", f.d.Promised.Counter)
	}
	g, err := wire.DecodeGenesis(r.Genesis)
	switch {
	case err != nil:
		return codeMalformed, err.Error()
	case g.Cluster != f.cfg.Cluster:
		return codeName, fmt.Sprintf("this node belongs to a cluster named %q", f.cfg.Cluster)
	case g.Protocol != wire.GenesisProtocol, !g.Has(self):
		return codeMalformed, "the genesis has another version, or this node is not one of its founders"
	case f.abandoned(r.Genesis):
		// The operator has abandoned this proposal to allow a new one. Accepting it could result in two clusters.
		return codeAbandoned, "an operator has abandoned this genesis on this node; abandon it on the coordinator as well"
	}
	return "", ""
}

// handleCommit responds to a Commit request. If the request carries the founding
// proposal that this node has accepted, the node becomes a member. Otherwise it
// refuses.
func (f *Formation) handleCommit(r wire.Commit) wire.CommitReply {
	// Commit only the founding proposal that this node has accepted last. If it followed a delayed Commit for an
	// earlier proposal, both proposals could end up as clusters with a quorum; see rule R1 in
	// docs/internals/formation-protocol.md.
	if f.d.Stage != wire.Accepted || f.genesisUnreadable() || !bytes.Equal(r.Genesis, f.d.Genesis) {
		return wire.CommitReply{Code: codeNotAccepted, Refused: "this node has not accepted that genesis"}
	}
	f.becomeFounder(f.d.Genesis, nil)
	return wire.CommitReply{}
}

// RespondAsMember answers a Probe, Prepare, Accept or Commit request on behalf of a current or former member. Any other
// request gets a Nack. m is the membership that this node has applied, and may be zero.
func RespondAsMember(d Durable, m replicated.Membership, r wire.Request) wire.Response {
	code, why := codeNotBlank, fmt.Sprintf("this node is a member of cluster %s", d.ClusterID)
	if d.Stage == wire.Removed {
		code, why = "removed", fmt.Sprintf("this node was removed from cluster %s", d.ClusterID)
	}
	switch {
	case r.Probe != nil:
		var known []string
		for _, mem := range m.Members {
			known = append(known, mem.PeerAddr)
		}
		p := wire.ProbeReply{Known: sortedSet(known)}
		if d.Founded {
			p.Genesis = d.Genesis
		}
		return wire.Response{Probe: &p}
	case r.Prepare != nil:
		return wire.Response{Promise: &wire.Promise{Ballot: d.Promised, Code: code, Refused: why}}
	case r.Accept != nil:
		return wire.Response{Accept: &wire.AcceptReply{Ballot: d.Promised, Code: code, Refused: why}}
	case r.Commit != nil:
		if d.Stage == wire.InCluster && d.Founded && bytes.Equal(d.Genesis, r.Commit.Genesis) {
			return wire.Response{Commit: &wire.CommitReply{}}
		}
		return wire.Response{Commit: &wire.CommitReply{Code: code, Refused: why}}
	}
	return wire.Response{Nack: &wire.Nack{Code: "not_formation", Reason: "this request is not about founding a cluster"}}
}
