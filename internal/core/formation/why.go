package formation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
)

// Why returns the reasons why this node is not in a cluster yet, sorted by code
// and address. It returns nil once the node is a member. The codes are stable.
// The texts contain durations and change with time.
func (f *Formation) Why() []event.Reason {
	if f.done {
		return nil
	}
	reasons := f.reasons()
	slices.SortStableFunc(reasons, func(a, b event.Reason) int {
		return cmp.Or(strings.Compare(a.Code, b.Code), strings.Compare(a.Addr, b.Addr))
	})
	return reasons
}

func (f *Formation) reasons() []event.Reason {
	_, joins := f.joinTarget()
	switch abandoned := f.memberOfAbandoned(); {
	case f.genesisUnreadable():
		return []event.Reason{diagnose.StateUnreadable()}
	case f.cfg.Self.WitnessToken != "" && !f.anyPeerResponds():
		return []event.Reason{diagnose.WitnessNotDialled(f.cfg.Self.PeerAddr)}
	case f.rolledBack() && abandoned != nil:
		return []event.Reason{abandoned.about(diagnose.AbandonedGenesisExists(abandoned.hello.ClusterID, abandoned.describe()))}
	case f.rolledBack():
		return []event.Reason{diagnose.RolledBack()}
	case joins:
		return []event.Reason{f.explainJoining()}
	case f.memberOfOtherHistory() != nil:
		p := f.memberOfOtherHistory()
		return []event.Reason{p.about(diagnose.ConflictRestoredNode(p.describe(), p.hello.ClusterID))}
	case f.pinned():
		return f.explainOwnPin()
	case len(f.clusters()) > 1:
		return []event.Reason{f.explainTwoClusters()}
	case f.hasEvidence() && len(f.clusters()) == 0 && f.cfg.Mode != JoinOnly:
		return f.explainEvidence()
	case f.seesCluster():
		return f.explainSeenCluster()
	case f.awaitedRestored() != nil:
		return []event.Reason{f.explainRestored(*f.awaitedRestored())}
	case f.AboutToFound():
		return []event.Reason{f.explainListening()}
	case f.Held():
		return append(f.explainFounders(), *f.cfg.Hold)
	case f.cfg.Mode == Single:
		return []event.Reason{diagnose.SingleAfterAccept(f.coFounders())}
	case f.joinsOnly():
		return f.explainNoCluster()
	case f.Forbidden():
		return append(f.explainFounders(), diagnose.OpenPortFounder(f.cfg.OpenPorts))
	}
	return f.explainNotFounded()
}

// anyPeerResponds reports whether any peer has responded to this node's last request. A refusal counts.
func (f *Formation) anyPeerResponds() bool {
	return f.findPeer(func(p *peer) bool { return p.live || p.refusal != nil }) != nil
}

// about returns a copy of r that names peer p as its subject. If p is nil, it returns r unchanged.
func (p *peer) about(r event.Reason) event.Reason {
	if p != nil {
		r.Addr = p.addr
		if p.hasHello {
			r.Peer = p.hello.Self.NodeID
		}
	}
	return r
}

// about returns a copy of r that names founder x as its subject.
func (x founder) about(r event.Reason) event.Reason { return diagnose.About(x.id.NodeID, x.addr, r) }

// explain returns the reason that `muster why` shows for a problem with peer p.
func (f *Formation) explain(k problem, p *peer) event.Reason { return p.about(f.describeProblem(k, p)) }

// describeProblem is like explain, but doesn't set the subject of the reason.
func (f *Formation) describeProblem(k problem, p *peer) event.Reason {
	node := p.describe()
	err, since := cmp.Or(p.err, "the first request has not finished"), f.duration(p.sinceChange)
	switch {
	case k == whyUnreachable && !p.hasHello && since < time.Second:
		return diagnose.SeedUnreachableYet(node, err)
	case k == whyUnreachable:
		return diagnose.SeedUnreachable(node, since, err)
	case k == whySilent:
		return diagnose.AddressSilent(node, since, err)
	case k == whyRefuses && p.refusal.Code.TLS():
		return diagnose.TLSFailure(p.refusal.Code, node, p.refusal.Reason)
	case k == whyRefuses:
		return diagnose.SeedRefuses(node, p.refusal.Reason, diagnose.Fix(p.refusal.Code, f.cfg.Self.Name))
	case k == whyRemoved:
		return diagnose.SeedRemoved(node)
	case k == whySeedsDiffer && p.hello.Expect > 0:
		return diagnose.SeedsDifferExpect(node, p.hello.Expect, f.cfg.Seeds)
	case k == whySeedsDiffer && (len(p.hello.Seeds) == 0 || sameSet(f.cfg.Seeds, p.hello.Seeds)):
		return diagnose.SeedsDifferNone(node)
	case k == whySeedsDiffer:
		return diagnose.SeedsDiffer(node, p.hello.Seeds, f.cfg.Seeds)
	case k == whyNameDiffers && p.refusal != nil:
		return diagnose.ClusterNameDiffersRefused(node, f.cfg.Cluster)
	case k == whyNameDiffers:
		return diagnose.ClusterNameDiffers(node, p.hello.Cluster, f.cfg.Cluster)
	case k == whyVersion:
		return diagnose.VersionDiffers(node, p.refusal.Reason)
	case k == whyPeerPinned:
		return diagnose.SeedPinned(node, p.hello.Pin)
	case k == whyExpectDiffers && p.hello.Expect == 0:
		return diagnose.ExpectDiffersSeeds(node, p.hello.Seeds)
	case k == whyExpectDiffers:
		return diagnose.ExpectDiffers(node, p.hello.Expect, f.cfg.Expect)
	case k == whyFirstAnswer && !p.hasHello:
		return diagnose.WaitingForFirstAnswerNone(node)
	case k == whyFirstAnswer:
		return diagnose.WaitingForFirstAnswer(node)
	case k == whyPeerHasEvidence:
		return diagnose.ClusterKnownToPeer(node)
	case k == whyJoins:
		return diagnose.JoinsOnly(node)
	case k == whyRestoreWaits && f.cfg.ListedByRestore:
		return diagnose.RestoreWaitsForListedSeed(node, err)
	case k == whyRestoreWaits:
		return diagnose.RestoreWaitsForSeed(node, err)
	case k == whyRestoreBlocked:
		return diagnose.RestoreBlocked(node)
	case k == whyBackupsDiffer:
		return f.explainBackupsDiffer(p)
	}
	panic(fmt.Sprintf("formation: no reason for problem %d", k))
}

// explainCoFounder explains that one of this node's agreed co-founders is unavailable. p is the peer at its
// address, or nil.
func (f *Formation) explainCoFounder(x wire.Identity, p *peer) event.Reason {
	missing := fmt.Sprintf("%s (incarnation %s) at %s", x.Name, x.Incarnation, x.PeerAddr)
	if f.isLive(x) || p != nil && p.refusal != nil {
		return diagnose.CoFounderMissingChanged(f.coFounders(), missing)
	}
	// List every unresponsive founder in the advice, because Abandon fails if one is omitted.
	gone := nodeNames(slices.DeleteFunc(f.affectedFounders(), f.isLive))
	return diagnose.CoFounderMissing(f.coFounders(), missing, f.abandonAdvice(gone))
}

// explainJoining describes the progress of this node's request to join a cluster.
func (f *Formation) explainJoining() event.Reason {
	id, _ := f.joinTarget()
	j, why := f.joinReply, diagnose.JoinPending
	switch {
	case j == nil || f.joinCluster != id:
		return diagnose.About(0, f.joinAddr, diagnose.JoinPendingFirst(id))
	case j.Status == wire.JoinRefused:
		why = diagnose.JoinRefused
	case j.Code == reasoncode.RateLimited:
		why = diagnose.RateLimited
	case j.Code == reasoncode.NotApproved:
		why = diagnose.NotApprovedSelf
	case j.Code == reasoncode.NoLeader:
		why = diagnose.JoinPendingNoLeader
	case j.Code == wire.CodeUnreachable:
		why = diagnose.JoinPendingUnreachable
	}
	return diagnose.About(0, f.joinAddr, why(id, cmp.Or(j.Reason, "no decision yet")))
}

// joinAnswer returns the last response to the request to join, without the
// parts that change while the node waits.
func (f *Formation) joinAnswer() string {
	switch j := f.joinReply; {
	case j == nil:
		return ""
	case j.Status == wire.JoinRefused:
		return string(j.Status) + " " + j.Reason
	default:
		return string(j.Status) + " " + j.Code
	}
}

func (f *Formation) explainTwoClusters() event.Reason {
	var clusters []string
	for _, id := range f.clusters() {
		var members []string
		for p := range f.allPeers() {
			if p.live && p.inCluster(f.cfg.Cluster) && p.hello.ClusterID == id {
				members = append(members, p.describe())
			}
		}
		clusters = append(clusters, fmt.Sprintf("%s in %s", diagnose.Names(members), id))
	}
	slices.Sort(clusters)
	return diagnose.ConflictTwoClusters(f.cfg.Cluster, strings.Join(clusters, "; "))
}

// explainSeenCluster explains why this node can't join a cluster that it has
// seen.
func (f *Formation) explainSeenCluster() []event.Reason {
	var reasons []event.Reason
	for p := range f.allPeers() {
		switch {
		case !p.inCluster(f.cfg.Cluster):
		case !p.live:
			reasons = append(reasons, p.about(diagnose.ClusterSilent(p.describe(), p.hello.ClusterID, f.duration(p.sinceChange))))
		default:
			why := diagnose.ConflictAcceptedGenesis(p.describe(), p.hello.ClusterID, f.acceptedID, f.coFounders())
			reasons = append(reasons, p.about(why))
		}
	}
	return reasons
}

// explainNoCluster explains that this node may only join a cluster, and that
// none of its addresses belongs to one.
func (f *Formation) explainNoCluster() []event.Reason {
	var reasons []event.Reason
	var addrs []string // from the seeds and from discovery
	refused := 0       // peers that refuse this node, and so don't tell which cluster they are in
	for p := range f.allPeers() {
		if !p.configured() {
			continue
		}
		addrs = append(addrs, p.addr)
		kind := f.problemWith(p)
		if kind == noProblem || kind == whySeedsDiffer {
			continue
		}
		if p.refusal != nil {
			refused++
		}
		reasons = append(reasons, f.explain(kind, p))
	}
	switch len(addrs) {
	case 0:
		return append(reasons, diagnose.NoClusterFoundNoAddress(f.cfg.Cluster))
	case refused:
		return append(reasons, diagnose.NoClusterFoundRefused(f.cfg.Cluster, addrs))
	}
	return append(reasons, diagnose.NoClusterFound(addrs, f.cfg.Cluster))
}

// explainNotFounded explains why the founders have not founded a cluster yet.
func (f *Formation) explainNotFounded() []event.Reason {
	founders, reasons := f.founders()
	differs := func(r event.Reason) bool { return r.Code == reasoncode.ConflictSnapshotsDiffer }
	if i := slices.IndexFunc(reasons, differs); i >= 0 { // the first such reason describes all nodes
		reasons = append(reasons[:i+1], slices.DeleteFunc(reasons[i+1:], differs)...)
	}
	switch {
	case f.attempt != nil:
		return append(reasons, f.explainAttempt()...)
	case len(reasons) > 0:
		return reasons
	case f.blockedFor(founders):
		return append(reasons, f.explainBlocked())
	case f.cfg.Mode != Static:
		return append(reasons, founders[0].about(diagnose.WaitingForCoordinatorExpect(names(identities(founders)), founders[0].id.Name)))
	}
	return append(reasons, founders[0].about(diagnose.WaitingForCoordinator(len(founders), founders[0].id.Name)))
}

// explainAttempt lists the founders whose response the current attempt waits
// for.
func (f *Formation) explainAttempt() []event.Reason {
	var reasons []event.Reason
	for i, x := range f.attempt.founders {
		switch p := f.find(x.addr); {
		case f.attempt.answered[i]:
		case p.attemptNack != nil:
			reasons = append(reasons, x.about(diagnose.FounderRefuses(x.id.Name, p.attemptNack.Reason)))
		case f.attempt.genesis == nil:
			reasons = append(reasons, x.about(diagnose.WaitingForPromises(x.id.Name)))
		default:
			reasons = append(reasons, x.about(diagnose.WaitingForAcceptance(x.id.Name)))
		}
	}
	return reasons
}

// explainBlocked explains which earlier proposal prevents founding, and how an
// operator can abandon that proposal.
func (f *Formation) explainBlocked() event.Reason {
	if len(f.blocked.genesis.Founders) == 0 {
		return diagnose.AcceptedGenesisBlocksUnreadable()
	}
	lost := missing(f.blocked.genesis.Founders, f.blocked.founders)
	var gone, goneNames []string
	for _, i := range lost {
		if !f.isLive(i) {
			gone = append(gone, fmt.Sprintf("%s (incarnation %s)", i.Name, i.Incarnation))
		}
	}
	for _, all := range f.blocked.genesis.Instead {
		for _, i := range missing(all, f.blocked.founders) {
			goneNames = append(goneNames, i.Name)
		}
	}
	switch {
	case len(gone) > 0:
		slices.Sort(gone)
		return diagnose.AcceptedGenesisBlocks(gone, f.abandonAdvice(goneNames))
	case f.blocked.abandoned:
		return diagnose.AcceptedGenesisBlocksAbandoned(f.acceptedNames())
	}
	silent := f.silentFounders()
	return diagnose.AcceptedGenesisBlocksSeveral(f.acceptedNames(), silent, strings.Join(silent, ","))
}

// silentFounders returns the sorted names of the unresponsive founders in all proposals seen by the last blocked
// attempt.
func (f *Formation) silentFounders() []string {
	var names []string
	for _, i := range f.blocked.reported {
		if !f.isLive(i) {
			names = append(names, i.Name)
		}
	}
	return sortedSet(names)
}

// isLive reports whether the node i responds at any address that this node
// knows.
func (f *Formation) isLive(i wire.Identity) bool {
	return sameIncarnation(i, f.cfg.Self) || f.livePeer(i) != nil
}

// abandonAdvice tells the operator how to abandon a founding proposal, given the names of its lost founders.
func (f *Formation) abandonAdvice(gone []string) diagnose.Advice {
	accepted, advice := f.acceptedNames(), diagnose.Abandon
	if len(accepted) > 1 {
		advice = diagnose.AbandonOnEach
	}
	return advice(strings.Join(sortedSet(gone), ","), accepted)
}

// coFounders returns the names of the nodes with which this node has agreed to found a
// cluster, as text for messages.
func (f *Formation) coFounders() string {
	if f.accepted == nil {
		return "others"
	}
	return names(slices.DeleteFunc(slices.Clone(f.accepted.Founders), func(i wire.Identity) bool { return sameIncarnation(i, f.cfg.Self) }))
}

// listVisible formats this node and its eligible peers as a list for messages. The visible parameter is the total
// number of reachable nodes; if it exceeds the list's length, the difference is appended as a count.
func (f *Formation) listVisible(eligible []*peer, visible int) string {
	words := []string{"this node"}
	for _, p := range eligible {
		words = append(words, p.describe())
	}
	slices.Sort(words[1:])
	if others := visible - len(words); others > 0 {
		words = append(words, fmt.Sprintf("%d that only these can reach", others))
	}
	return diagnose.List(words)
}

// listNotVisible lists which of the possible founders can't reach each other, as text for messages.
func (f *Formation) listNotVisible(eligible []*peer) string {
	var parts []string
	check := func(p *peer, name string, id wire.Identity) {
		if !slices.Contains(p.sees, id.Incarnation) {
			parts = append(parts, fmt.Sprintf("%s can't reach %s", p.describe(), name))
		}
	}
	for _, p := range eligible {
		check(p, "this node", f.cfg.Self)
		for _, o := range eligible {
			if o != p {
				check(p, o.hello.Self.Name, o.hello.Self)
			}
		}
	}
	return strings.Join(parts, ", ")
}

func names(ids []wire.Identity) string { return diagnose.Names(nodeNames(ids)) }

// duration converts ticks to a duration in whole seconds.
func (f *Formation) duration(ticks int) time.Duration {
	return (time.Duration(ticks*f.cfg.TickMillis) * time.Millisecond).Truncate(time.Second)
}

// describe returns the node's name and address for messages, or only the
// address if the name is unknown.
func (p *peer) describe() string {
	if p.hasHello && p.hello.Self.Name != "" {
		return fmt.Sprintf("%s at %s", p.hello.Self.Name, p.addr)
	}
	return p.addr
}
