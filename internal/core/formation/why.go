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
		return []event.Reason{f.reason(whyUnreadable, nil)}
	case f.rolledBack() && abandoned != nil:
		return []event.Reason{f.reason(whyAbandonedExists, abandoned)}
	case f.rolledBack():
		return []event.Reason{f.reason(whyRolledBack, nil)}
	case joins:
		return []event.Reason{f.explainJoining()}
	case f.memberOfOtherHistory() != nil:
		return []event.Reason{f.reason(whyOtherHistory, f.memberOfOtherHistory())}
	case f.pinned():
		return f.explainOwnPin()
	case len(f.clusters()) > 1:
		return []event.Reason{f.explainTwoClusters()}
	case f.seesCluster():
		return f.explainSeenCluster()
	case f.awaitedRestored() != nil:
		return []event.Reason{f.explainRestored(*f.awaitedRestored())}
	case f.cfg.Mode == Single:
		return []event.Reason{f.reason(whySingleGenesis, nil, "co-founders", f.coFounders())}
	case f.cfg.Mode == JoinOnly:
		return f.explainNoCluster()
	}
	return f.explainNotFounded()
}

// reason fills in a message template with [diagnose.Reason]. It adds placeholder values
// that describe this node and, if p is not nil, the node at p's address.
func (f *Formation) reason(key string, p *peer, facts ...any) event.Reason {
	facts = append(facts, "seeds", f.cfg.Seeds, "expect", f.cfg.Expect, "cluster name", f.cfg.Cluster,
		"pin", f.cfg.Pin, "pin file", cmp.Or(f.cfg.PinPath, "the pin"))
	if p == nil {
		return diagnose.Reason(key, facts...)
	}
	facts = append(facts, "node", p.describe(), "addr", p.addr, "time", f.duration(p.sinceChange),
		"its seeds", p.hello.Seeds, "its expect", p.hello.Expect, "its cluster name", p.hello.Cluster,
		"its cluster", p.hello.ClusterID, "its pin", p.hello.Pin)
	if p.refusal != nil {
		facts = append(facts, "cause", p.refusal.Reason, "fix the cause", diagnose.Fix(p.refusal.Code), "name", f.cfg.Self.Name)
	}
	r := diagnose.About(0, p.addr, key, facts...)
	if p.hasHello {
		r.Peer = p.hello.Self.NodeID
	}
	return r
}

// explain returns the reason to show for x.
func (f *Formation) explain(x problem) event.Reason {
	p, key := x.peer, x.code
	switch x.code {
	case whyUnreachable:
		if !p.hasHello && f.duration(p.sinceChange) < time.Second {
			key += ":yet"
		}
		return f.reason(key, p, "error", cmp.Or(p.err, "the first request has not finished"))
	case whyRestoreWaits:
		return f.reason(key, p, "error", cmp.Or(p.err, "the first request has not finished"))
	case whyRestoredMissing:
		return f.explainRestored(x.missing)
	case whyBackupsDiffer:
		return f.reason(key, p, "backup", f.d.Backup, "its backup", p.hello.Backup)
	case whyVersion:
		if p.refusal != nil {
			key += ":refused"
		}
		return f.reason(key, p, "its protocols", p.hello.Protocols(), "protocols", wire.OwnProtocols())
	case whyNameDiffers:
		if p.refusal != nil {
			key += ":refused"
		}
	case whySeedsDiffer:
		switch {
		case p.hello.Expect > 0:
			key += ":expect"
		case len(p.hello.Seeds) == 0:
			key += ":none"
		}
	case whyExpectDiffers:
		if p.hello.Expect == 0 {
			key += ":seeds"
		}
	case whyFirstAnswer:
		if !p.hasHello {
			key += ":none"
		}
	case whySameNode, whySameName, whySameAddress:
		return f.reason(key, p, "other addr", x.other.addr)
	case whyTooMany, whyTooFew, whyNotVisible, whyOthersFound:
		return f.explainFounders(x)
	case whyCoFounder:
		return f.explainCoFounder(x)
	}
	return f.reason(key, p)
}

// explainFounders explains a problem with the number of available founders.
func (f *Formation) explainFounders(x problem) event.Reason {
	eligible := f.eligible()
	switch x.code {
	case whyTooMany:
		n := len(f.visible(eligible))
		return f.reason(x.code, nil, "count", n, "nodes", f.listVisible(eligible, n), "twice", 2*f.cfg.Expect, "majority", n/2+1)
	case whyTooFew:
		return f.reason(x.code, nil, "count", len(eligible)+1, "nodes", f.listVisible(eligible, 0))
	case whyNotVisible:
		return f.reason(x.code, nil, "links", f.listNotVisible(eligible))
	}
	return f.reason(x.code, x.peer, "founders", names(identities(f.pickFounders(eligible))))
}

// explainCoFounder explains that a node with which this node has agreed to found a
// cluster is unavailable.
func (f *Formation) explainCoFounder(x problem) event.Reason {
	key := x.code
	if f.isLive(x.missing) || x.peer != nil && x.peer.refusal != nil {
		key += ":changed"
	}
	missing := fmt.Sprintf("%s (incarnation %s) at %s", x.missing.Name, x.missing.Incarnation, x.missing.PeerAddr)
	// Abandon refuses unless all founders that don't respond are named.
	gone := sortedSet(nodeNames(slices.DeleteFunc(f.affectedFounders(), f.isLive)))
	r := f.reason(key, nil, f.abandonFacts(gone, "co-founders", f.coFounders(), "missing", missing)...)
	r.Peer, r.Addr = x.missing.NodeID, x.missing.PeerAddr
	return r
}

// explainJoining describes the progress of this node's request to join a cluster.
func (f *Formation) explainJoining() event.Reason {
	id, _ := f.joinTarget()
	key, cause := whyPending, ""
	switch j := f.joinReply; {
	case j == nil || f.joinCluster != id:
		key += ":first"
	case j.Status == wire.JoinRefused:
		key, cause = whyRefused, j.Reason
	case j.Code == whyRateLimited:
		key, cause = whyRateLimited, j.Reason
	case j.Code == "not_approved":
		key, cause = "not_approved:self", j.Reason
	case j.Code == "no_leader":
		key, cause = key+":no_leader", j.Reason
	case j.Code == "unreachable":
		key, cause = key+":unreachable", j.Reason
	default:
		cause = j.Reason
	}
	return diagnose.About(0, f.joinAddr, key, "cluster", id, "cause", cmp.Or(cause, "no decision yet"))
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
	return f.reason(whyTwoClusters, nil, "clusters", strings.Join(clusters, "; "))
}

// explainSeenCluster explains why this node can't join a cluster that it has
// seen.
func (f *Formation) explainSeenCluster() []event.Reason {
	var reasons []event.Reason
	for p := range f.allPeers() {
		switch {
		case !p.inCluster(f.cfg.Cluster):
		case !p.live:
			reasons = append(reasons, f.reason(whyClusterSilent, p))
		default:
			reasons = append(reasons, f.reason(whyConflictGenesis, p, "accepted cluster", f.acceptedID, "co-founders", f.coFounders()))
		}
	}
	return reasons
}

// explainNoCluster explains that this node may only join a cluster, and that
// none of its addresses belongs to one.
func (f *Formation) explainNoCluster() []event.Reason {
	var reasons []event.Reason
	refused := 0 // peers that refuse this node, and so don't tell which cluster they are in
	for p := range f.allPeers() {
		code := f.problemWith(p)
		if !p.configured() || code == "" || code == whySeedsDiffer {
			continue
		}
		if p.refusal != nil {
			refused++
		}
		reasons = append(reasons, f.explain(problem{code: code, peer: p}))
	}
	key, addrs := whyNoCluster, f.configuredAddrs()
	switch len(addrs) {
	case 0:
		key += ":no_address"
	case refused:
		key += ":refused"
	}
	return append(reasons, f.reason(key, nil, "addresses", addrs))
}

// explainNotFounded explains why the founders have not founded a cluster yet.
func (f *Formation) explainNotFounded() []event.Reason {
	var reasons []event.Reason
	founders, problems := f.founders()
	for _, p := range problems {
		reasons = append(reasons, f.explain(p))
	}
	switch {
	case f.attempt != nil:
		return append(reasons, f.explainAttempt()...)
	case len(problems) > 0:
		return reasons
	case f.blockedFor(founders):
		return append(reasons, f.explainBlocked())
	}
	key := whyWaitCoordinator
	if f.cfg.Mode != Static {
		key += ":expect"
	}
	return append(reasons, founders[0].reason(key, "count", len(founders), "founders", names(identities(founders))))
}

// reason fills in a message template like [diagnose.Reason], and adds the name, ID and
// address of founder x.
func (x founder) reason(key string, facts ...any) event.Reason {
	return diagnose.About(x.id.NodeID, x.addr, key, append(facts, "name", x.id.Name)...)
}

// explainAttempt lists the founders whose response the current attempt waits
// for.
func (f *Formation) explainAttempt() []event.Reason {
	var reasons []event.Reason
	for i, x := range f.attempt.founders {
		switch p := f.find(x.addr); {
		case f.attempt.answered[i]:
		case p.attemptNack != nil:
			reasons = append(reasons, x.reason(whyFounderRefuses, "cause", p.attemptNack.Reason))
		case f.attempt.genesis == nil:
			reasons = append(reasons, x.reason(whyWaitPromises))
		default:
			reasons = append(reasons, x.reason(whyWaitAccepts))
		}
	}
	return reasons
}

// explainBlocked explains which earlier proposal prevents founding, and how an
// operator can abandon that proposal.
func (f *Formation) explainBlocked() event.Reason {
	if len(f.blocked.genesis.Founders) == 0 {
		return f.reason(whyBlocked+":unreadable", nil)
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
		return f.reason(whyBlocked, nil, f.abandonFacts(sortedSet(goneNames), "gone", diagnose.Names(gone))...)
	case f.blocked.abandoned:
		return f.reason(whyBlocked+":abandoned", nil, "accepted", f.acceptedNames())
	}
	silent := f.silentFounders()
	return f.reason(whyBlocked+":several", nil, f.abandonFacts(silent, "gone", silent)...)
}

// silentFounders returns the sorted names of unresponsive founders. It considers every
// founding proposal that was reported during the last, blocked attempt.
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

// abandonFacts returns the placeholder names and values for a message that tells an
// operator how to abandon a founding proposal. The first argument names the lost founders.
// Further arguments are name-value pairs to include in the result.
func (f *Formation) abandonFacts(gone []string, facts ...any) []any {
	accepted, command := f.acceptedNames(), diagnose.Part("abandon")
	if len(accepted) > 1 {
		command = "abandon:each"
	}
	return append(facts, "or give them up", command, "gone names", strings.Join(gone, ","), "accepted", accepted)
}

// coFounders returns the names of the nodes with which this node has agreed to found a
// cluster, as text for messages.
func (f *Formation) coFounders() string {
	if f.accepted == nil {
		return "others"
	}
	return names(slices.DeleteFunc(slices.Clone(f.accepted.Founders), func(i wire.Identity) bool { return sameIncarnation(i, f.cfg.Self) }))
}

// listVisible lists this node and its eligible peers, as text for messages. The last
// argument is the total number of nodes that any of them can reach. If that total is
// larger than the list, the text also counts the unlisted nodes.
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

// listNotVisible lists which eligible nodes don't see which others.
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

// duration returns the length of a number of ticks, in whole seconds.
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
