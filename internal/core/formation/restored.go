package formation

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/network/wire"
)

// A restored node holds the data of a backup, which Durable.Backup identifies. An operator
// may have restored one node, some or all, so the node first has to find out what the
// others hold. It waits until all its seeds, or Config.Expect nodes, have responded. The
// restored nodes among them then found the cluster in the usual three rounds. Empty nodes
// have no data to vote with, so they join afterwards.
//
// Empty nodes make no promise, but two groups that share only an empty node must not found
// two clusters. So every node saves which restored nodes it has met before it responds to
// them, and lists them in its ProbeReply. The group that asks second learns of the first,
// and waits for it. For the same reason, an empty node that has met a restored node founds
// no cluster, alone or with other empty nodes.

// recordRestored saves the sender of h in Durable.Met if the sender is a restored node that
// is in no cluster yet.
func (f *Formation) recordRestored(h wire.Hello) {
	if f.done || h.Backup == "" || !h.ClusterID.IsZero() || h.Cluster != f.cfg.Cluster ||
		sameIncarnation(h.Self, f.cfg.Self) || slices.Contains(f.d.Met, h.Self) {
		return
	}
	met := slices.DeleteFunc(slices.Clone(f.d.Met), func(x wire.Identity) bool {
		return sameIncarnation(x, h.Self) || x.PeerAddr == h.Self.PeerAddr
	})
	if len(met) < maxLearned {
		f.d.Met, f.dirty = append(met, h.Self), true
	}
}

// learnAll adds the addresses of the nodes to the addresses to probe.
func (f *Formation) learnAll(nodes []wire.Identity) {
	for _, x := range nodes {
		f.learn(x.PeerAddr)
	}
}

// accountedFor reports whether node x responds, or another node has taken its address.
func (f *Formation) accountedFor(x wire.Identity) bool {
	p := f.find(x.PeerAddr)
	return f.isLive(x) || x.PeerAddr == f.cfg.Self.PeerAddr || p != nil && (p.live || p.self)
}

// awaitedRestored returns a peer that was restored from a backup and is expected to found the cluster, or nil. If there
// is one, this empty node must wait and then join that cluster.
func (f *Formation) awaitedRestored() *wire.Identity {
	if f.d.Backup != "" {
		return nil
	}
	for i, x := range f.d.Met {
		// An unresponsive restored node may have founded its cluster. Keep waiting for it until a different node
		// responds at its address.
		if f.isLive(x) || !f.accountedFor(x) {
			return &f.d.Met[i]
		}
	}
	return nil
}

// restoredFounders returns the founders of a cluster restored from this node's backup: every restored node known to
// this node or its peers. If founding is not possible yet, it returns the problems instead.
func (f *Formation) restoredFounders() ([]founder, []event.Reason) {
	var problems []event.Reason
	known := slices.Clone(f.d.Met)
	for p := range f.allPeers() {
		known = append(known, p.met...)
		required := p.configured() && f.cfg.Expect == 0
		switch kind := f.problemWith(p); {
		case kind == noProblem:
		case required && kind == whyUnreachable:
			problems = append(problems, f.explain(whyRestoreWaits, p))
		case required, p.live:
			problems = append(problems, f.explain(kind, p))
		case p.unanswered():
			problems = append(problems, f.explain(whyFirstAnswer, p))
		}
	}
	if len(problems) > 0 {
		return nil, problems
	}
	// Check every restored node that any peer knows of, because it may already have founded a cluster from the backup.
	for _, x := range distinct(known) {
		if !f.accountedFor(x) {
			problems = append(problems, f.explainRestored(x))
		}
	}
	eligible := f.eligible()
	switch {
	case len(eligible)+1 < f.cfg.Expect:
		problems = append(problems, f.explainTooFew(eligible)...)
	case len(f.peers) == 0: // discovery has found nothing so far
		problems = append(problems, diagnose.NoClusterFoundNoAddress(f.cfg.Cluster))
	}
	founders := []founder{f.selfFounder()}
	for _, p := range eligible {
		if p.hello.Backup != "" {
			founders = append(founders, founder{addr: p.addr, id: p.hello.Self})
		}
	}
	return f.checkDistinct(founders, problems)
}

// restoredProblemWith returns what keeps this node, which was restored from a backup, from founding a cluster with
// peer p, or noProblem.
func (f *Formation) restoredProblemWith(p *peer) problem {
	switch {
	case p.hello.Backup != "" && p.hello.Backup != f.d.Backup:
		// The peer was restored from another backup, so don't found a cluster with it. Founders start at the same log
		// position without exchanging their state, so Raft would never notice that their data differs.
		return whyBackupsDiffer
	case p.hello.Backup == "" && p.hello.Stage == wire.Accepted: // an empty cluster may exist
		return whyRestoreBlocked
	case !p.probed: // p.met is not known yet
		return whyFirstAnswer
	}
	return noProblem
}

// checkRestoredFounders checks that a Prepare request proposes the same founders that this restored node would choose.
// The coordinator may have other seeds, and so choose differently. The result is a refusal code and an explanation, or
// empty strings.
func (f *Formation) checkRestoredFounders(proposed []wire.Identity) (code, why string) {
	founders, problems := f.restoredFounders()
	switch {
	case len(problems) > 0:
		return codeRestored, problems[0].Text
	case !slices.EqualFunc(proposed, founders, sameFounder):
		return codeRestored, "the cluster is founded by the nodes that were restored from a snapshot: " +
			names(identities(founders))
	}
	return "", ""
}

// backupOf returns the ID of the backup from which the given cluster was founded, or "". It takes the first nonempty ID
// that any member reports.
func (f *Formation) backupOf(id cluster.ClusterID) string {
	if p := f.findPeer(func(p *peer) bool { return p.hello.ClusterID == id && p.hello.Backup != "" }); p != nil {
		return p.hello.Backup
	}
	return ""
}

// memberOfOtherHistory returns a live peer whose cluster was not founded from this node's backup, or nil. A restored
// node must not join that cluster, because joining would discard the restored data.
func (f *Formation) memberOfOtherHistory() *peer {
	if f.cfg.Mode != fromBackup {
		return nil
	}
	return f.findPeer(func(p *peer) bool {
		return p.live && p.inCluster(f.cfg.Cluster) && f.backupOf(p.hello.ClusterID) != f.d.Backup
	})
}

// explainRestored explains that this node waits for x, a node restored from a backup, to found the cluster.
func (f *Formation) explainRestored(x wire.Identity) event.Reason {
	node := x.Name + " at " + x.PeerAddr
	if f.isLive(x) {
		return diagnose.About(x.NodeID, x.PeerAddr, diagnose.WaitingForRestoredNode(node, x.Name))
	}
	if p := f.find(x.PeerAddr); p != nil && p.refusal != nil && p.refusal.Code == wire.RefusedFeature {
		fix := diagnose.Fix(p.refusal.Code, f.cfg.Self.Name)
		return diagnose.About(x.NodeID, x.PeerAddr, diagnose.SeedRefuses(node, p.refusal.Reason, fix))
	}
	return diagnose.About(x.NodeID, x.PeerAddr, diagnose.RestoredNodeMissing(node))
}

// explainBackupsDiffer explains that peer p was restored from another backup than this node. The advice considers all
// restored nodes that respond, so that it is the same on each of them.
func (f *Formation) explainBackupsDiffer(p *peer) event.Reason {
	all := []wire.Hello{{Self: f.cfg.Self, Backup: f.d.Backup, Origin: f.cfg.Origin}}
	for q := range f.allPeers() {
		if q.live && q.hello.Backup != "" {
			all = append(all, q.hello)
		}
	}
	slices.SortStableFunc(all, func(a, b wire.Hello) int { return cmp.Compare(a.Self.Name, b.Self.Name) })
	// A member that has lost the leadership may have a high revision from entries that were never committed, and lack
	// acknowledged ones. So if all logs are known, compare them as a Raft election does.
	byLog := !slices.ContainsFunc(all, func(h wire.Hello) bool { return h.Origin.Term == 0 })
	compare := func(a, b wire.Hello) int {
		if byLog {
			return cmp.Or(cmp.Compare(a.Origin.Term, b.Origin.Term), cmp.Compare(a.Origin.Index, b.Origin.Index))
		}
		return cmp.Compare(a.Origin.Revision, b.Origin.Revision)
	}
	newest, known := slices.MaxFunc(all, compare), true
	var origins, keep, drop []string
	for _, h := range all {
		origins = append(origins, h.Self.Name+" has "+describeOrigin(h))
		if h.Backup == newest.Backup {
			keep = append(keep, h.Self.Name)
			continue
		}
		drop = append(drop, h.Self.Name)
		known = known && h.Origin.Revision != 0 && (byLog || compare(h, newest) < 0) // equal logs have the same writes
	}
	if !known || len(drop) == 0 {
		return diagnose.ConflictSnapshotsDiffer(p.describe(), origins)
	}
	return diagnose.ConflictSnapshotsDifferInAge(p.describe(), origins, keep, drop)
}

// describeOrigin describes the backup from which the sender of h was restored.
func describeOrigin(h wire.Hello) string {
	switch o := h.Origin; {
	case o.Revision == 0:
		return "snapshot " + h.Backup
	case o.Term == 0:
		return fmt.Sprintf("revision %d (snapshot %s)", o.Revision, h.Backup)
	default:
		return fmt.Sprintf("revision %d (from a log that ends in term %d at index %d)", o.Revision, o.Term, o.Index)
	}
}

// RestoreSeeds returns the addresses of the nodes that a restored founder expects in its cluster: the seeds, and the
// addresses that the nodes at the seeds or from discovery advertise. The empty nodes among them need no approval to join,
// just as the founders of a new cluster need none.
func (f *Formation) RestoreSeeds() []string {
	addrs := slices.Clone(f.cfg.Seeds)
	if len(addrs) == 0 {
		addrs = []string{f.cfg.Self.PeerAddr}
	}
	found := f.eligible()
	// If Config.Expect counts the nodes and more have responded, some of them are strangers.
	counted := len(found) < f.cfg.Expect
	for _, p := range found {
		addr := p.hello.Self.PeerAddr
		if (p.seed || counted || p.discovered && f.cfg.Expect == 0) && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}
