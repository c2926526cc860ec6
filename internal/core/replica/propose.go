package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
)

// proposals holds the commands that wait to be proposed here, or to be forwarded to
// the leader.
type proposals struct {
	*shared
	inFlight *inFlight
	degraded *degraded
	pace     *pace

	next      uint64 // number of this member's next command
	waiting   []proposal
	bytes     int64                     // size of the waiting commands
	forwarded map[cluster.NodeID]uint64 // highest number that each follower has forwarded in the term shared.led
	rejected  rejection                 // the last rejection of commands that this member has forwarded
	group     []byte                    // buffer for the proposed entry, which raft copies
}

// rejection records when a leader rejected forwarded commands. Its term is 0 if none has.
type rejection struct{ term, tick uint64 }

type proposal struct {
	id      wire.RequestID
	cmd     []byte
	fenced  bool // only this leader may append the command; see ProposeInTerm and markInFlight
	follows bool // the command belongs to the same batch as the one with the previous number
}

// Propose queues a batch of at least one command, and returns the sequence number of the first. The others are numbered
// consecutively. The caller must not change the commands afterwards, and they must fit into one message.
//
// A command of a batch is committed only if all earlier ones are. That holds because only one leader gets the batch, in
// one piece and in one term, and appends it in order.
func (r *Replica) Propose(cmds ...[]byte) uint64 { return r.proposals.add(cmds, false) }

func (p *proposals) add(cmds [][]byte, fenced bool) (first uint64) {
	first, p.waiting = p.next, slices.Grow(p.waiting, len(cmds))
	for i, cmd := range cmds {
		id := wire.RequestID{Origin: p.cfg.Self.ID, Seq: p.next}
		p.waiting = append(p.waiting, proposal{id: id, cmd: cmd, fenced: fenced, follows: i > 0})
		p.bytes += int64(len(cmd))
		p.next++
	}
	return first
}

// ProposeInTerm is like Propose, but a command is dropped unless this member appends it
// to its log as the leader of the given term.
func (r *Replica) ProposeInTerm(term uint64, cmds ...[]byte) uint64 {
	return r.proposals.addInTerm(term, cmds)
}

func (p *proposals) addInTerm(term uint64, cmds [][]byte) uint64 {
	first := p.add(cmds, true)
	// A deposed leader's command must never reach its successor's log. Drop the command now if this member no longer
	// leads in the given term; updateLeader drops it if leadership is lost while it is queued.
	if p.termStart == 0 || p.basic.GetTerm() != term {
		p.rejectWaiting(func(w proposal) bool { return w.fenced && w.id.Seq >= first })
	}
	return first
}

// ProposeHashPoint appends an entry at which all members hash their state (see [wire.HashPoint]), if this member
// leads and can do so now.
func (r *Replica) ProposeHashPoint() {
	if r.termStart > 0 && r.mayAppend() && !r.AvoidsWrites() {
		_ = r.propose(&raftpb.Entry{Data: []byte(wire.HashPoint)}) // the caller asks again later
	}
}

// CancelProposal removes the queued batch that begins with the given number, and returns true. If a command of the
// batch was already proposed or forwarded, CancelProposal returns false, and the outcome is unknown.
func (r *Replica) CancelProposal(first uint64) bool { return r.proposals.cancel(first) }

func (p *proposals) cancel(first uint64) bool {
	i := slices.IndexFunc(p.waiting, func(w proposal) bool { return w.id.Seq == first && w.id.Origin == p.cfg.Self.ID })
	if i < 0 {
		return false
	}
	end := p.batchEnd(i + 1)
	for _, w := range p.waiting[i:end] {
		p.bytes -= int64(len(w.cmd))
	}
	p.waiting = removeRange(p.waiting, i, end)
	return true
}

// batchEnd returns the index of the first command in p.waiting, at or after i, that starts a new batch. If there is
// none, it returns len(p.waiting).
func (p *proposals) batchEnd(i int) int {
	for i < len(p.waiting) && p.waiting[i].follows {
		i++
	}
	return i
}

// removeRange returns list without list[i:j]. Removing the first elements doesn't move the
// others. That case is common, because without a leader requests time out in the order
// of their arrival.
func removeRange[T any](list []T, i, j int) []T {
	if i == 0 {
		clear(list[:j])
		return list[j:]
	}
	return slices.Delete(list, i, j)
}

// HandleForward handles commands that a follower has forwarded to its leader. They
// are accepted only by the leader of the term in which they were forwarded. If this
// member no longer leads, it rejects them, so that the follower can forward them
// again.
//
// A follower forwards its commands in ascending order. So a number that is not above
// the highest one seen belongs to a duplicate. Duplicates, and commands forwarded to
// an earlier term or process, are dropped without a response, because the first copy may
// have been proposed.
func (r *Replica) HandleForward(from cluster.NodeID, f wire.Forward) {
	r.proposals.handleForward(from, f)
}

func (p *proposals) handleForward(from cluster.NodeID, f wire.Forward) {
	if f.First.Origin != from {
		return // a follower may forward only its own commands
	}
	// Silently drop the message if it is a duplicate, or is not for the last term in which this process was leader. Its
	// commands may already be in the log. A rejection would make the follower retry, and they could be applied twice.
	if f.Term == 0 || f.Term != p.led || f.First.Seq <= p.forwarded[from] {
		return
	}
	// Record the sequence numbers even if the commands are rejected below. The follower will report rejected commands
	// as dropped, so a late duplicate of this message must not be accepted.
	p.forwarded[from] = f.First.Seq + uint64(len(f.Cmds)) - 1
	sender, isMember := p.membership.Member(from)
	switch {
	case !isMember || !sender.NodeRole.StoresData():
		// Reject commands from non-members and witnesses. They must not read the data, and could otherwise propose a
		// command that grants them access.
		p.reject(f.First, len(f.Cmds), false)
		return
	case p.termStart == 0 || f.Term != p.basic.GetTerm():
		// The commands were sent for a term in which this member was the leader, but arrived after it stepped down.
		// They can't be in the log, so reject them and let the follower retry with the new leader.
		p.reject(f.First, len(f.Cmds), false)
		return
	case p.bytes > p.cfg.MaxPendingBytes:
		p.reject(f.First, len(f.Cmds), true)
		return
	}
	id := f.First
	for _, c := range f.Cmds {
		p.waiting = append(p.waiting, proposal{id: id, cmd: c})
		p.bytes += int64(len(c))
		id.Seq++
	}
}

func (p *proposals) reject(first wire.RequestID, count int, overloaded bool) {
	b := p.sends.to(first.Origin)
	b.Rejects = append(b.Rejects, wire.ForwardReject{First: first, Count: uint64(count), Overloaded: overloaded})
}

// HandleReject handles a leader's message that forwarded commands were not proposed.
func (r *Replica) HandleReject(x wire.ForwardReject) { r.proposals.handleReject(x) }

func (p *proposals) handleReject(x wire.ForwardReject) {
	if x.First.Origin != p.cfg.Self.ID {
		return
	}
	// Report only commands that are still in flight, so that a late or repeated rejection reports no command twice.
	dropped := p.inFlight.takeRange(x.First.Seq, x.First.Seq+x.Count)
	if len(dropped) > 0 && !x.Overloaded {
		p.rejected = rejection{dropped[0].term, p.tick}
	}
	p.inFlight.reportDropped(dropped, x.Overloaded)
}

// needsLeadership reports whether w may be proposed only while this member is the leader. Other proposals can be
// forwarded to the next leader.
func (p *proposals) needsLeadership(w proposal) bool { return w.fenced || w.id.Origin != p.cfg.Self.ID }

// rejectWaiting removes the queued commands for which match returns true, and reports them as dropped to the members
// that proposed them.
func (p *proposals) rejectWaiting(match func(proposal) bool) {
	p.waiting = slices.DeleteFunc(p.waiting, func(w proposal) bool {
		if !match(w) {
			return false
		}
		p.bytes -= int64(len(w.cmd))
		if w.id.Origin == p.cfg.Self.ID {
			p.out.Dropped = append(p.out.Dropped, Dropped{First: w.id.Seq, Count: 1, TooFewCopies: p.degraded.refusesWrites()})
		} else {
			p.reject(w.id, 1, false)
		}
		return true
	})
}

// flush proposes or forwards the queued commands and membership changes, and sends the queued reads, as far as
// possible.
func (r *Replica) flush() {
	if r.degraded.refusesWrites() {
		r.proposals.rejectWaiting(func(proposal) bool { return true })
	}
	if r.termStart > 0 {
		r.copies.releaseAcks()
		if !r.changes.serveBlocked() {
			r.changes.proposeNext()
		}
		if len(r.proposals.waiting) > 0 && r.mayAppend() && !r.copies.uncertain(&r.changes) {
			r.proposals.proposeWaiting(r.workers.appendLimit())
		}
	} else {
		r.proposals.forward()
	}
	r.reads.issue()
}

const (
	// maxAppends limits the log writes in flight; see [Replica.mayAppend].
	maxAppends = 2
	// MaxAppendBytes limits the size of the commands in one log write of a leader, and of the entries in flight to each
	// follower. The last entry may exceed the limit. The event loop copies or reads this much at once.
	MaxAppendBytes = 16 << 20
)

// mayAppend reports whether this leader may append an entry now. Commands wait while too many log writes are in
// flight, so under load many of them share one entry and one sync. If the followers have committed all entries
// meanwhile, only this member's disk is slow, and commands don't wait for it until a full write is pending.
func (r *Replica) mayAppend() bool {
	w := &r.workers
	hasRoom := w.appends < maxAppends || r.basic.GetCommit() == r.last && w.appendBytes < w.appendLimit()
	return hasRoom && !r.changes.mayLoseVote() && !r.transfers.active()
}

// proposeWaiting proposes the waiting commands, up to limit bytes. Their entries share one log write, so that a slow
// disk stores more than one entry per sync.
func (p *proposals) proposeWaiting(limit int) {
	for before := p.bytes; len(p.waiting) > 0 && before-p.bytes < int64(limit) && !p.pace.exceeded(); {
		if p.proposeGroup() != nil {
			return // raft has too many uncommitted entries, or takes no proposals now
		}
	}
}

// proposeGroup proposes as many waiting commands as fit into one entry. At least one must be waiting. After an error,
// the commands still wait.
func (p *proposals) proposeGroup() error {
	n, size := p.groupLen(p.waiting)
	data := append(slices.Grow(p.group[:0], 1+size), byte(wire.EntryCommands))
	data = appendGroups(data, p.waiting[:n])
	if p.group = data[:0]; cap(data) > maxKeptGroup {
		p.group = nil
	}
	if err := p.propose(&raftpb.Entry{Data: data}); err != nil {
		return err
	}
	// markInFlight records the commands under the term cached in p.basic. The cached term is still current, because
	// raft can't win a new election without a call to Effects, which refreshes p.basic.
	p.markInFlight(n)
	p.pace.credit -= int64(len(data))
	return nil
}

// maxKeptGroup is the size in bytes above which an entry's encoding buffer is dropped rather than reused.
const maxKeptGroup = 2 << 20

// forward sends the waiting commands to the leader. After a rejection, it sends nothing until the next tick or term.
// Callers retry rejected commands immediately, so they would otherwise spin against a leader that has stepped down.
func (p *proposals) forward() {
	if p.rejected == (rejection{p.basic.GetTerm(), p.tick}) {
		return
	}
	for len(p.waiting) > 0 && p.basic.Lead != raft.None && p.basic.Lead != uint64(p.cfg.Self.ID) {
		n, _ := p.groupLen(p.waiting)
		// Never split a batch. If the first of two messages were lost, the leader would still accept the second.
		run := p.batchEnd(runLen(p.waiting[:n]))
		cmds := make([][]byte, run)
		for i := range cmds {
			cmds[i] = p.waiting[i].cmd
		}
		b := p.sends.to(cluster.NodeID(p.basic.Lead))
		// Send the commands only once, marked with the current term, so that no later leader accepts them. If this
		// message is lost, they are reported as dropped when an entry of a later term is applied.
		b.Forwards = append(b.Forwards, wire.Forward{Term: p.basic.GetTerm(), First: p.waiting[0].id, Cmds: cmds})
		p.markInFlight(run)
	}
}

// markInFlight dequeues the first n commands once they have been proposed or forwarded. Commands that originated on
// this member are recorded as in flight.
func (p *proposals) markInFlight(n int) {
	// If the entry holds only part of a batch, fence the rest of the batch. The rest must not be forwarded to a later
	// leader, which may lack this entry.
	for i := range p.waiting[n:p.batchEnd(n)] {
		p.waiting[n+i].fenced = true
	}
	for _, w := range p.waiting[:n] {
		p.bytes -= int64(len(w.cmd))
		if w.id.Origin == p.cfg.Self.ID {
			p.inFlight.add(p.basic.GetTerm(), w.id.Seq)
		}
	}
	p.waiting = slices.Delete(p.waiting, 0, n)
}

// groupLen returns how many of the waiting commands fit into one entry, at least one,
// and the maximum size of that entry in bytes.
func (p *proposals) groupLen(waiting []proposal) (n, size int) {
	for n < len(waiting) {
		more := wire.CommandOverhead + len(waiting[n].cmd)
		if n > 0 && size+more > p.cfg.MaxGroupBytes {
			break
		}
		size += more
		n++
	}
	return n, size
}

func appendGroups(data []byte, waiting []proposal) []byte {
	for len(waiting) > 0 {
		n := runLen(waiting)
		data = wire.AppendGroupHead(data, waiting[0].id, n)
		for _, w := range waiting[:n] {
			data = wire.AppendCommand(data, w.cmd)
		}
		waiting = waiting[n:]
	}
	return data
}

// runLen returns the length of the longest prefix of the slice whose commands come
// from one member and have consecutive sequence numbers.
func runLen(waiting []proposal) int {
	n := 1
	for n < len(waiting) && waiting[n].id.Origin == waiting[0].id.Origin && waiting[n].id.Seq == waiting[n-1].id.Seq+1 {
		n++
	}
	return n
}
