package formation

import (
	"bytes"
	"slices"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// founder is a node that can found the cluster, and the address at which it
// responds.
type founder struct {
	addr string
	id   wire.Identity
}

// attempt is the state of one ballot that this node coordinates.
type attempt struct {
	ballot   wire.Ballot
	founders []founder // sorted by incarnation, including this node
	answered []bool    // per founder: has responded in this round
	genesis  []byte    // proposed genesis; nil during the Prepare round

	highest        wire.Ballot // ballot of highestGenesis
	highestGenesis []byte
	reported       [][]byte // every genesis in a promise
}

// blocked describes why an attempt to found a cluster failed: a founder has accepted
// an earlier proposal that can't safely be discarded.
type blocked struct {
	founders  []founder // founders of the failed attempt
	genesis   *wire.Genesis
	abandoned bool            // an operator has abandoned it at this node, but not at the others
	reported  []wire.Identity // founders of every genesis in a promise
}

// takeoverRetries staggers the founders' attempts to found the cluster. The founders take
// turns in the order of their data directory IDs, this many retry intervals apart.
const takeoverRetries = 2

// maxBackoff limits how many times the delay before a founding attempt doubles. The
// delay doubles whenever an attempt loses to a higher ballot.
const maxBackoff = 3

// coordinate starts or continues an attempt to found the cluster, if it is this
// node's turn.
func (f *Formation) coordinate() {
	if f.joinsOnly() {
		f.attempt, f.idleTicks = nil, 0
		return
	}
	// Giving up an attempt is always safe. The next Prepare round finds whatever the founders have accepted.
	if f.attempt != nil && f.attemptOutdated() {
		f.attempt = nil
	}
	if f.attempt == nil {
		founders, problems := f.founders()
		if len(problems) > 0 || f.visibleChanged() {
			f.idleTicks = 0 // start waiting again once everyone is there
			return
		}
		if f.blockedFor(founders) || f.idleTicks < f.startDelay(founders) {
			return
		}
		f.startAttempt(founders)
	}
	f.sendRound()
}

// startDelay returns how many idle ticks must pass before this node starts a founding
// attempt. The delay grows with the node's position in the list of founders, and with each
// attempt that lost to a higher ballot. It is also longer while another node's attempt is
// in progress, and in Dynamic mode, to leave time for nodes that are just starting.
func (f *Formation) startDelay(founders []founder) int {
	rank := slices.IndexFunc(founders, func(x founder) bool { return x.id.Incarnation == f.cfg.Self.Incarnation })
	step := takeoverRetries * retryTicks
	ticks := (rank * step) << min(f.preempted, maxBackoff)
	if f.otherAttempt {
		ticks += step
	}
	if f.cfg.Mode == Dynamic {
		ticks += step // leave time for nodes that start at the same moment
	}
	return ticks
}

// startAttempt starts an attempt with a ballot above all that this node has
// seen.
func (f *Formation) startAttempt(founders []founder) {
	f.blocked = nil
	// Each ballot must be unique, so that it never carries two proposals. The data directory ID distinguishes it from
	// other nodes' ballots. Saving it as a promise before sending any Prepare prevents its reuse after a restart.
	b := wire.Ballot{Counter: f.highest + 1, Node: f.cfg.Self.Incarnation}
	f.recordPromise(b)
	f.idleTicks, f.otherAttempt = 0, false
	f.attempt = &attempt{ballot: b, founders: founders, answered: make([]bool, len(founders))}
	f.resetWaits(prepareRequest)
	f.handlePromise(f.cfg.Self.Incarnation, wire.Promise{Ballot: b, Accepted: f.d.Accepted, Genesis: f.d.Genesis})
}

// resetWaits clears every founder's retry delay for requests of kind q, so that the
// next request is sent immediately.
func (f *Formation) resetWaits(q requestKind) {
	for _, x := range f.attempt.founders {
		if p := f.find(x.addr); p != nil { // nil for this node
			p.wait[q], p.attemptNack = 0, nil
		}
	}
}

// attemptOutdated reports whether the founders have changed since the current founding attempt began. Normally it
// selects the founders again and compares the lists. In Static mode, or once the Accept round has begun, it only checks
// whether the node at a founder's address now has a different data directory or role.
func (f *Formation) attemptOutdated() bool {
	if f.cfg.Mode != Static && f.attempt.genesis == nil {
		now, _ := f.founders()
		return !sameFounders(now, f.attempt.founders)
	}
	return slices.ContainsFunc(f.attempt.founders, func(x founder) bool {
		p := f.find(x.addr)
		return p != nil && p.hasHello && (p.hello.Self.Incarnation != x.id.Incarnation || p.hello.Self.NodeRole != x.id.NodeRole)
	})
}

// sendRound sends this round's request to each founder that has not responded
// yet.
func (f *Formation) sendRound() {
	t := f.attempt
	if t == nil {
		return
	}
	for i, x := range t.founders {
		if t.answered[i] {
			continue
		}
		to := x.id.Incarnation
		if t.genesis == nil {
			f.callIfDue(f.find(x.addr), prepareRequest, wire.Request{Prepare: &wire.Prepare{
				Ballot: t.ballot, To: to, Founders: identities(t.founders), Seeds: f.staticSeeds(), Expect: f.cfg.Expect,
			}})
		} else {
			f.callIfDue(f.find(x.addr), acceptRequest, wire.Request{Accept: &wire.Accept{Ballot: t.ballot, To: to, Genesis: t.genesis}})
		}
	}
}

// handlePromise counts a founder's promise. When all founders have promised, the
// Accept round begins.
func (f *Formation) handlePromise(from cluster.Incarnation, r wire.Promise) {
	t := f.attempt
	i := f.founderIndex(from, r.Ballot, r.Code)
	// A repeated promise that arrives in the Accept round must not be counted as an acceptance.
	if i < 0 || t.genesis != nil {
		return
	}
	t.answered[i] = true
	if r.Accepted.Compare(t.highest) > 0 {
		t.highest, t.highestGenesis = r.Accepted, r.Genesis
	}
	if r.Genesis != nil && !slices.ContainsFunc(t.reported, func(raw []byte) bool { return bytes.Equal(raw, r.Genesis) }) {
		t.reported = append(t.reported, r.Genesis)
	}
	// Wait for every founder, not for a majority. Two majorities may share only a node that has lost its disk, and
	// the missing founder may be the only one that remembers a cluster.
	if slices.Contains(t.answered, false) {
		return
	}
	raw, ok := f.chooseGenesis()
	if !ok {
		f.attempt, f.idleTicks = nil, 0
		return
	}
	t.genesis = raw
	clear(t.answered)
	// Accept the proposal on this node too. That breaks no promise: if this node had promised a higher ballot than
	// t.ballot, it would have ended this attempt.
	f.recordAccept(t.ballot, raw)
	f.resetWaits(acceptRequest)
	f.handleAcceptReply(f.cfg.Self.Incarnation, wire.AcceptReply{Ballot: t.ballot})
}

// handleAcceptReply counts a founder's acceptance. When all founders have accepted,
// this node founds the cluster.
func (f *Formation) handleAcceptReply(from cluster.Incarnation, r wire.AcceptReply) {
	t := f.attempt
	i := f.founderIndex(from, r.Ballot, r.Code)
	if i < 0 || t.genesis == nil {
		return
	}
	t.answered[i] = true
	// Wait until every founder has saved the genesis record, the list of the cluster's first members. As long as one of
	// these disks survives, its node refuses to found a second cluster.
	if slices.Contains(t.answered, false) {
		return
	}
	var others []string
	for _, x := range t.founders {
		if x.id.Incarnation != f.cfg.Self.Incarnation {
			others = append(others, x.addr)
		}
	}
	f.becomeFounder(t.genesis, others)
}

// founderIndex returns the index of a response's sender among the current attempt's founders. It returns -1 for a
// refusal, a stale response or an unknown sender. As a side effect, it abandons the attempt if the founder has promised
// a higher ballot.
func (f *Formation) founderIndex(from cluster.Incarnation, b wire.Ballot, code string) int {
	f.highest = max(f.highest, b.Counter)
	t := f.attempt
	if t == nil {
		return -1
	}
	// Match by data directory ID, not by address: a wiped node at a founder's address is not that founder.
	i := slices.IndexFunc(t.founders, func(x founder) bool { return x.id.Incarnation == from })
	switch {
	case i < 0:
		return -1
	case code == codeBallotLow && b.Compare(t.ballot) > 0:
		f.attempt, f.idleTicks = nil, 0
		f.preempted++
		return -1
	case code != "" || b != t.ballot:
		// Ignore a refusal. Also ignore a delayed response to an earlier ballot: it would not mention a proposal that
		// the founder has accepted since.
		return -1
	}
	return i
}

// chooseGenesis returns the encoded genesis record (the list of founders) to propose.
// As in Paxos, it prefers the record that was accepted at the highest ballot. It
// creates a new record if no founder has accepted any, or if the accepted record can
// safely be discarded. It returns false if an accepted record can be neither reused
// nor discarded.
//
// In Static mode, only the record with the highest ballot matters. In Dynamic mode,
// every other reported record must be safe to discard too. Two attempts may share just
// one founder, and that founder may have lost its disk and its promise in between. The
// record with the higher ballot may then be impossible to commit.
func (f *Formation) chooseGenesis() ([]byte, bool) {
	t := f.attempt
	var instead [][]wire.Identity
	for _, raw := range t.reported {
		best := bytes.Equal(raw, t.highestGenesis)
		if !best && f.cfg.Mode == Static {
			continue
		}
		old, err := wire.DecodeGenesis(raw)
		if best && err == nil && slices.EqualFunc(old.Founders, t.founders, sameFounder) && !f.abandoned(raw) {
			continue
		}
		if founders := f.blockingFounders(old); err != nil || founders != nil {
			// Give up this attempt: a cluster may have been founded from the proposal that was accepted earlier, so a
			// new proposal could found a second cluster.
			blocking := &wire.Genesis{Founders: founders, Instead: append(old.Instead, old.Founders)}
			f.blocked = &blocked{founders: t.founders, reported: foundersOf(t.reported), genesis: blocking, abandoned: f.abandoned(raw)}
			return nil, false
		}
		// The new proposal lists the founders of every proposal that it supersedes. Otherwise a series of proposals,
		// each replacing a minority of the founders, could leave out a majority of the original founders.
		instead = slices.Concat(instead, old.Instead, [][]wire.Identity{old.Founders})
	}
	if old, err := wire.DecodeGenesis(t.highestGenesis); err == nil && slices.EqualFunc(old.Founders, t.founders, sameFounder) &&
		!f.abandoned(t.highestGenesis) {
		// Reuse the accepted proposal byte for byte: the cluster ID is its hash, and a Commit for it may be in flight.
		return t.highestGenesis, true
	}
	if len(t.founders) == 1 && f.cfg.Alone != nil {
		return f.cfg.Alone, true
	}
	g := wire.Genesis{
		Protocol: wire.GenesisProtocol, Cluster: f.cfg.Cluster, Term: f.cfg.Term,
		Founders: identities(t.founders), Seeds: f.staticSeeds(), Nonce: f.cfg.Nonce, Instead: instead,
	}
	return g.Encode(), true
}

// foundersOf returns the founders named in the encoded [wire.Genesis] records. It
// skips records that can't be decoded.
func foundersOf(geneses [][]byte) (all []wire.Identity) {
	for _, raw := range geneses {
		if g, err := wire.DecodeGenesis(raw); err == nil {
			all = append(all, g.Founders...)
		}
	}
	return all
}

// blockingFounders returns the founders of an earlier founding proposal that blocks the current attempt. It returns nil
// if old, the previously accepted proposal, can safely be discarded.
//
// Founders that still respond have just sent a promise, so they belong to no cluster. That leaves two conditions for
// the missing ones. They must not include a majority of the voters, or they could have committed entries on their own.
// And other nodes must have replaced them: at the seed addresses in Static mode, or at their own addresses in Dynamic
// mode.
//
// The majority condition also applies to the superseded proposals in old.Instead. Such a proposal may still have become
// a cluster, if a founder that seemed lost had only moved.
func (f *Formation) blockingFounders(old wire.Genesis) []wire.Identity {
	for _, founders := range slices.Concat(old.Instead, [][]wire.Identity{old.Founders}) {
		// Keep the old founding proposal if a majority of its voters are absent from this attempt, because they may
		// already be running as a cluster. An absent minority is harmless: it can't reach a quorum without this
		// attempt's founders, who ignore the old proposal once they accept the new one.
		if voters := wire.FirstVoters(founders); len(missing(voters, f.attempt.founders)) >= len(voters)/2+1 {
			return founders
		}
	}
	if f.cfg.Mode == fromBackup {
		// Nodes restored from a backup may discard the old founding proposal without further checks. If it names
		// founders that are now missing, restoredFounders has already verified that they were replaced. Otherwise the
		// only difference is that another restored node has appeared.
		return nil
	}
	gone := missing(old.Founders, f.attempt.founders)
	elsewhere := func(i wire.Identity) bool {
		return !slices.ContainsFunc(f.attempt.founders, func(x founder) bool { return x.addr == i.PeerAddr })
	}
	switch {
	case len(gone) == 0,
		f.cfg.Mode == Static && !sameSet(f.cfg.Seeds, old.Seeds),
		f.cfg.Mode == Dynamic && slices.ContainsFunc(gone, elsewhere):
		// An unresponsive founder may still be alive. Discard the old proposal only if a node with another data
		// directory responds in that founder's place.
		return old.Founders
	}
	return nil
}

// blockedFor reports whether an attempt with the given founders has already failed
// because an earlier founding proposal can't safely be discarded.
func (f *Formation) blockedFor(now []founder) bool {
	return f.blocked != nil && sameFounders(f.blocked.founders, now)
}

func sameFounders(a, b []founder) bool {
	return slices.EqualFunc(a, b, func(x, y founder) bool { return sameIncarnation(x.id, y.id) && x.id.NodeRole == y.id.NodeRole })
}

func sameFounder(i wire.Identity, x founder) bool { return i.Incarnation == x.id.Incarnation }

// missing returns the elements of ids that are not among the founders.
func missing(ids []wire.Identity, among []founder) []wire.Identity {
	var out []wire.Identity
	for _, i := range ids {
		if !slices.ContainsFunc(among, func(x founder) bool { return sameFounder(i, x) }) {
			out = append(out, i)
		}
	}
	return out
}

// nodeNames returns the names of the nodes, in the same order.
func nodeNames(ids []wire.Identity) []string {
	names := make([]string, len(ids))
	for i, x := range ids {
		names[i] = x.Name
	}
	return names
}

func identities(founders []founder) []wire.Identity {
	ids := make([]wire.Identity, len(founders))
	for i, x := range founders {
		ids[i] = x.id
	}
	return ids
}
