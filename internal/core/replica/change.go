package replica

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/membership"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/reasoncode"
	"github.com/musterhq/muster/internal/replicated"
)

// changes holds the membership changes that a leader has to make, one after the other.
type changes struct {
	*shared
	links     links
	peers     *peers
	minCopies *minCopies
	degraded  *degraded
	copies    *copies
	planner   *planner
	transfers *transfers
	joinQueue *joinQueue
	namesakes *namesakes

	queue     []change
	index     uint64 // log index of the first one; 0 if it is not in flight
	inherited bool   // when this term began, the log had configuration changes not known to be committed

	earlyJoins []wire.Change // the changes that announce and add the nodes of Replica.JoinEarly; queued once commits resume
}

type change struct {
	tokens     []uint64 // requests that wait for the result
	c          wire.Change
	handOverAt uint64 // tick at which leadership was first offered to another member, because the change needs that; 0 if it wasn't
}

// maxChanges is the maximum number of membership changes in the leader's queue.
const maxChanges = 4096

// maxAnnounced is the maximum number of announced members. The whole membership must fit into one frame.
const maxAnnounced = 256

// Change requests a membership change. The response comes in Effects.Replies after the
// change is applied. It carries token, a number that the caller chooses to match the
// response to this call. On a member that doesn't lead, the response is ChangePending with
// the leader's ID. A request may be repeated with the same request ID, and gets the same
// response.
func (r *Replica) Change(token uint64, c wire.Change) { r.changes.request(token, c) }

func (q *changes) request(token uint64, c wire.Change) {
	// Outcomes are replicated state, so any member can respond to a repeated request, even after the leader that made
	// the change has failed.
	if o, ok := q.membership.Outcome(c.Request); ok {
		q.reply(token, outcomeReply(o))
		return
	}
	if q.termStart == 0 {
		q.reply(token, wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.NotLeader, Reason: "this member does not lead"})
		return
	}
	// A repeated request waits for the queued change, so both callers get the same outcome.
	if i := slices.IndexFunc(q.queue, func(x change) bool { return x.c.Request == c.Request }); i >= 0 {
		q.queue[i].tokens = append(q.queue[i].tokens, token)
		return
	}
	if m, joins := joinOf(c); joins {
		if why := q.joinQueue.enqueue(m, q.queue).Wait(); why != nil {
			q.reply(token, wire.ChangeReply{Status: wire.ChangePending, Code: why.Code, Reason: why.Text})
			return
		}
		q.joinQueue.dequeue(m.ID)
	}
	if len(q.queue) >= maxChanges {
		q.reply(token, wire.ChangeReply{Status: wire.ChangePending, Code: "queue_full", Reason: "too many membership changes are waiting"})
		return
	}
	q.queue = append(q.queue, change{tokens: []uint64{token}, c: c})
}

// proposeNext proposes the next change, if none is in flight and no joint
// configuration is in use.
func (q *changes) proposeNext() {
	// Propose a membership change only after applying the previous change and the first entry of this term. The applied
	// membership, from which the change is planned, is then up to date. And once an entry of this term is committed, an
	// earlier leader's uncommitted change can't reappear and create a second, disjoint quorum.
	for len(q.queue) > 0 && q.index == 0 && q.applied >= q.termStart && !q.joint() {
		next := &q.queue[0]
		c, reply := q.complete(next.c)
		if reply == nil && q.losesVote(c) {
			c, reply = q.transfers.handOverFirst(next, c)
		}
		switch {
		case reply != nil:
			q.replyAll(*next, *reply)
			q.queue = q.queue[1:]
			continue
		case c.Request == "":
			return // another member has to become the leader first
		}
		if q.propose(changeEntry(c)) != nil {
			return
		}
		if c.Request != next.c.Request { // a change that has to be made before the requested one
			q.queue = slices.Insert(q.queue, 0, change{c: c})
		}
		// Remember the index of the proposed change, so that changes.finish can respond once it is applied. A response
		// now would be too early, because the next leader may overwrite the entry.
		q.index = q.last
	}
}

// finish responds to the callers of the membership change in flight, once the entry at its index is applied.
func (q *changes) finish(index uint64) {
	if q.index == 0 || index < q.index {
		return
	}
	q.index = 0
	// If no outcome is recorded, raft has replaced the entry with an empty entry, because
	// another configuration change was pending. The change is then proposed again.
	if o, ok := q.membership.Outcome(q.queue[0].c.Request); ok {
		q.replyAll(q.queue[0], outcomeReply(o))
		q.queue = q.queue[1:]
	}
}

// complete expands the requested membership change c into the steps to propose. The reply is non-nil if there is
// nothing to propose, because c is refused, already has an outcome, or must be retried.
//
// Some requests need another change first, which complete returns under a new request ID: a voter is demoted before its
// removal, a learner is promoted before it gets the leadership, and a feature is required before its first use.
func (q *changes) complete(c wire.Change) (wire.Change, *wire.ChangeReply) {
	// If the request has been applied while it was queued, respond with its outcome. That happens when the caller
	// retries a request that the previous leader had already put into the log.
	if o, ok := q.membership.Outcome(c.Request); ok {
		reply := outcomeReply(o)
		return c, &reply
	}
	// A sole voter is replaced in two changes, a promotion and a demotion. Skip the promotion if it is already done.
	if s := c.Steps; len(s) == 2 && s[0].Op == wire.OpPromote && s[1].Op == wire.OpDemote &&
		len(q.membership.Voters()) == 2 && q.isVoter(s[0].Member.ID) {
		c.Steps = s[1:]
	}
	if len(c.Steps) == 1 {
		s := q.resolveID(c.Steps[0])
		c.Steps = []wire.Step{s}
		var refused *event.Reason
		switch s.Op {
		case wire.OpAdd:
			// If the node is already a member with the same data directory, report success. An earlier request with
			// another ID has added it, and the response was lost.
			if have, ok := q.membership.Member(s.Member.ID); ok && have.Incarnation == s.Member.Incarnation {
				return c, &wire.ChangeReply{Status: wire.ChangeApplied, Index: q.applied}
			}
			// Don't propose adding a node while cut off from a quorum, because the entry would stay uncommitted. A
			// later quorum recovery from this log would add the node, only to remove it permanently along with the
			// other members.
			if q.links.quorumHungUp(q.membership.Voters()) {
				return c, &wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.NoLeader,
					Reason: "the leader has lost its connections to a quorum of the voters"}
			}
			// Record the voter count in the entry, to initialize [replicated.Membership.Size]. Counting at apply time
			// would be nondeterministic: after an upgrade, a member that replays an old log would get a different
			// Size than a member that starts from a snapshot.
			s.Size = len(q.membership.Voters())
			c.Steps = q.namesakes.addSteps(s)
			// Withdraw an approval before adding its node. Otherwise the node would be recorded as a requested voter.
			for _, a := range q.membership.Announced {
				if a.IsApproval() && replicated.Expects(a, s.Member.PeerAddr) {
					c.Steps = slices.Insert(c.Steps, 0, wire.Step{Op: wire.OpWithdraw, Member: cluster.Member{ID: a.ID}})
				}
			}
		case wire.OpRemove:
			var plan membership.Change
			// Plan now, not when the request was queued. Each of two removals may be safe alone while both together
			// lose the quorum.
			plan, refused = membership.PlanRemove(q.planner.state(), q.policy(), s.Member.ID, s.BelowFloor)
			if have, _ := q.membership.Member(s.Member.ID); refused == nil && have.Role == cluster.Voter {
				// Remove a voter in two changes: demote it now, and leave the request queued to remove it as a learner.
				// A voter that was removed directly would stop at once, although members that have not applied the
				// removal may still need its vote.
				c = q.planner.ownChange(demoteFirst(plan), c.Why)
			} else {
				c.Steps = steps(plan)
			}
		case wire.OpAnnounce:
			// Only the leader enforces the limit, because an old log may have more announcements.
			if len(q.membership.Announced) >= maxAnnounced {
				return c, &wire.ChangeReply{Status: wire.ChangeRefused, Index: q.applied, Code: reasoncode.Invalid,
					Reason: fmt.Sprintf("%d members were added or approved and have not joined, which is the limit: remove some", maxAnnounced)}
			}
		case wire.OpVote:
			c, refused = q.planner.promotion(c, s.Member.ID)
		case wire.OpTransfer:
			if !q.isStandby(s.Member.ID) {
				return c, new(q.transfers.reply(s.Member.ID))
			}
			var plan membership.Change
			plan, refused = membership.PlanLead(q.planner.state(), q.policy(), s.Member.ID)
			c = q.planner.ownChange(plan, c.Why)
		case wire.OpStandDown:
			var reply *wire.ChangeReply
			if c, reply = q.standDown(c, s.Member.ID); reply != nil {
				return c, reply
			}
		}
		if refused != nil {
			return c, q.planner.refuseOrDelay(refused)
		}
	}
	// Only the leader checks whether the members can satisfy the policy, because the result depends on its configuration.
	if err := q.checkPolicy(c.Policy); err != nil {
		return c, &wire.ChangeReply{Status: wire.ChangeRefused, Index: q.applied, Code: reasoncode.Invalid, Reason: err.Error()}
	}
	if code, why := check(&q.membership, c); why != "" {
		return c, &wire.ChangeReply{Status: wire.ChangeRefused, Index: q.applied, Code: code, Reason: why}
	}
	if f := missingFeature(&q.membership, c); f != "" {
		c = q.planner.ownChange(membership.Change{}, c.Why)
		c.Require = wire.NewRequirement(f, q.membership.Members)
	}
	return c, nil
}

// resolveID returns s with a member's alias replaced by the member's real ID. If s
// removes a member that was announced but has not joined, the returned step withdraws
// the announcement instead. Only the leader can decide this, because the member may
// have joined meanwhile.
func (q *changes) resolveID(s wire.Step) wire.Step {
	if s.Op == wire.OpAdd || s.Op == wire.OpAnnounce {
		return s
	}
	if _, ok := q.membership.Announcement(s.Member.ID); ok && s.Op == wire.OpRemove {
		s.Op = wire.OpWithdraw
	} else if m, ok := q.membership.Known(s.Member.ID); ok && s.Op != wire.OpUpdate {
		s.Member.ID = m.ID
	}
	return s
}

// promotion returns the next change for c, an operator's request to promote a learner, or the reason for refusing the
// request. If there are enough voters, the change only records the request.
func (pl *planner) promotion(c wire.Change, id cluster.NodeID) (wire.Change, *event.Reason) {
	if a, ok := pl.membership.Announcement(id); ok {
		return c, membership.NotJoined(id, a)
	}
	plan, refused := membership.PlanPromote(pl.state(), pl.policy(), id)
	record := []wire.Step{{Op: wire.OpWant, Member: cluster.Member{ID: id, Wanted: cluster.Voter}}}
	switch m, _ := pl.membership.Member(id); {
	case plan.Empty():
		c.Steps = record
	case m.Wanted == 0:
		// Applying OpPromote sets Wanted to Voter only if it was Learner. So set it in an earlier change, or the
		// planner could demote the new voter as surplus.
		c = pl.ownChange(membership.Change{}, c.Why)
		c.Steps = record
	default:
		c.Steps = steps(plan)
	}
	return c, refused
}

// refuseOrDelay returns the response to a request that the leader can't carry out now. The response is a refusal, or
// ChangePending if it is too early to refuse. The sender retries a pending request.
func (pl *planner) refuseOrDelay(why *event.Reason) *wire.ChangeReply {
	if pl.tooEarlyToRefuse(why) {
		return &wire.ChangeReply{Status: wire.ChangePending, Code: why.Code, Reason: why.Text}
	}
	return pl.refusal(why)
}

func (s *shared) refusal(why *event.Reason) *wire.ChangeReply {
	text := why.Text
	if why.WayOut != "" {
		text += "; " + why.WayOut
	}
	return &wire.ChangeReply{Status: wire.ChangeRefused, Index: s.applied, Code: why.Code, Reason: text}
}

// demoteFirst returns p with its removals turned into demotions, so that a voter is removed only once the new
// configuration is known to work. Members that have not applied the change still use the old configuration, and may
// need its vote. A demoted voter keeps voting until it learns of the demotion.
func demoteFirst(p membership.Change) membership.Change {
	return membership.Change{Promote: p.Promote, Demote: append(p.Demote, p.Remove...)}
}

// ownChange returns a membership change, with a new request ID, that this leader makes on its own initiative.
func (pl *planner) ownChange(p membership.Change, why string) wire.Change {
	pl.planned++
	// The request ID must be unique, or the change would be skipped as a duplicate. The term and the counter make it
	// unique: a term has one leader, which never resets the counter during that term.
	request := fmt.Sprintf("plan-%s-%d-%d", pl.cfg.Self.ID, pl.basic.GetTerm(), pl.planned)
	return wire.Change{Request: request, Steps: steps(p), Why: why}
}

func steps(p membership.Change) []wire.Step {
	var out []wire.Step
	add := func(op wire.ChangeOp, ids []cluster.NodeID) {
		for _, id := range ids {
			out = append(out, wire.Step{Op: op, Member: cluster.Member{ID: id}})
		}
	}
	add(wire.OpPromote, p.Promote)
	add(wire.OpDemote, p.Demote)
	add(wire.OpRemove, p.Remove)
	return out
}

// changeEntry encodes c as a Raft configuration change, or as a normal entry if c changes no member's role. For a
// multi-step change, raft enters a joint configuration and leaves it automatically (Raft thesis, section 4.3).
func changeEntry(c wire.Change) *raftpb.Entry {
	ops := map[wire.ChangeOp]raftpb.ConfChangeType{
		wire.OpAdd:     raftpb.ConfChangeAddLearnerNode,
		wire.OpDemote:  raftpb.ConfChangeAddLearnerNode,
		wire.OpPromote: raftpb.ConfChangeAddNode,
		wire.OpRemove:  raftpb.ConfChangeRemoveNode,
	}
	cc := &raftpb.ConfChangeV2{}
	for _, s := range c.Steps {
		if typ, ok := ops[s.Op]; ok {
			cc.Changes = append(cc.Changes, confSingle(typ, uint64(s.Member.ID)))
		}
	}
	// If no member's role changes, use a normal entry. Raft would take an empty configuration change as the request to
	// leave a joint configuration.
	if len(cc.Changes) == 0 {
		return &raftpb.Entry{Data: wire.EncodeUpdate(c)}
	}
	return encodeConfChange(cc, c)
}

func confSingle(typ raftpb.ConfChangeType, id uint64) *raftpb.ConfChangeSingle {
	return &raftpb.ConfChangeSingle{Type: typ.Enum(), NodeId: new(id)}
}

// abandon responds to all queued requests for membership changes when leadership is lost. The changes that
// were not proposed did not happen. The outcome of the change in flight is unknown. The callers repeat their requests
// with the same request ID.
func (q *changes) abandon() {
	for i, c := range q.queue {
		reply := wire.ChangeReply{Status: wire.ChangePending, Code: reasoncode.NotLeader,
			Reason: "leadership was lost before the change was proposed"}
		if i == 0 && q.index > 0 {
			// Report the outcome as unknown rather than refuse the change: its entry is in the log, and the next leader
			// may still commit it.
			reply = wire.ChangeReply{Status: wire.ChangeUnknown, Code: "leadership_lost",
				Reason: "leadership was lost before the change was decided"}
		}
		q.replyAll(c, reply)
	}
	q.queue, q.index, q.earlyJoins = nil, 0, nil
}

func (q *changes) replyAll(c change, reply wire.ChangeReply) {
	for _, t := range c.tokens {
		q.reply(t, reply)
	}
}

func (q *changes) reply(token uint64, reply wire.ChangeReply) {
	reply.Leader = cluster.NodeID(q.basic.Lead)
	q.out.Replies = append(q.out.Replies, Reply{Token: token, Change: reply})
}

func outcomeReply(o replicated.Outcome) wire.ChangeReply {
	if o.Refused != "" {
		return wire.ChangeReply{Status: wire.ChangeRefused, Index: o.Index, Code: reasoncode.Invalid, Reason: o.Refused}
	}
	return wire.ChangeReply{Status: wire.ChangeApplied, Index: o.Index}
}
