package sim

import (
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/testkit/history"
)

// A process provides the runtime of its member: the clock, the disk and the network.
var _ member.Runtime = (*process)(nil)

// Append implements member.Workers. Jobs that arrive while the disk is busy are
// written together.
func (p *process) Append(j member.AppendJob) {
	if !p.alive() {
		return
	}
	p.node.w.checker.appending(p, j)
	for _, o := range j.Append.Durable {
		p.checkPreVotes(o.Batch)
	}
	p.appends = append(p.appends, j)
	p.write()
}

func (p *process) write() {
	if p.writing || len(p.appends) == 0 {
		return
	}
	p.writing = true
	jobs := p.appends // jobs that arrive during this write are written by the next one
	p.appends = nil
	p.onDisk(func() {
		for len(jobs) > 0 && p.alive() {
			n, err := p.writer.RunBatch(jobs)
			if err != nil {
				p.Fail(err)
				return
			}
			done := jobs[:n]
			p.written(done)
			jobs = jobs[n:]
			p.input("appended", p.node.w.jitter(millisecond), func() {
				for _, j := range done {
					p.m.Appended(j)
				}
			})
		}
		p.writing = false
		p.write()
	})
}

// onDisk simulates a disk write. It runs the callback after the disk's latency, waiting out any stall.
func (p *process) onDisk(done func()) {
	p.node.w.schedule(p.node.disk.latency(), "append", p, func() {
		if p.node.disk.stalled {
			p.node.w.saw(diskStalled)
			p.onDisk(done)
			return
		}
		done()
	})
}

// written is called when a member's writes to its Raft log have reached the disk. It injects any faults that were
// scheduled to happen just after a vote or log entries are written.
func (p *process) written(jobs []member.AppendJob) {
	for _, j := range jobs {
		p.node.w.checker.stored(p, j.Append.Entries)
		if hs := j.Append.HardState; hs.GetVote() != 0 && j.Append.Sync && len(j.Append.Durable) > 0 && len(j.Append.Entries) == 0 {
			p.node.w.reached(onVote, p)
		}
		if len(j.Append.Entries) > 0 {
			p.node.w.reached(onAppend, p)
		}
	}
}

// restore applies the pending entries, and then replaces the state machine's data with a snapshot.
func (p *process) restore(img *snapshot.Snapshot) error {
	p.applies = append(p.applies, member.ApplyJob{Restore: img, Restored: func() {}})
	p.applied = img.Index
	return p.applyAll()
}

// Apply implements member.Workers.
func (p *process) Apply(j member.ApplyJob) {
	if !p.alive() {
		return
	}
	p.node.w.checker.applying(p, j)
	p.applies = append(p.applies, j)
	if p.applying {
		return
	}
	p.applying = true
	p.node.w.schedule(p.node.w.jitter(4*millisecond), "apply", p, func() {
		p.applying = false
		if err := p.applyAll(); err != nil {
			p.Fail(err)
		}
	})
}

// applyAll runs all jobs that are queued for the state machine.
func (p *process) applyAll() error {
	jobs := p.applies
	p.applies = nil
	for len(jobs) > 0 {
		n, done, err := p.applier.RunBatch(jobs)
		if err != nil {
			return err
		}
		if r := p.node.w.rollbacks; r != nil {
			r.checkHeld(p)
		}
		jobs = jobs[n:]
		done = slices.Clone(done)
		// Deliver the results without a random delay, so that they stay in order.
		p.input("applied", 0, func() {
			for _, c := range done {
				p.m.Completed(c)
			}
		})
	}
	return nil
}

// take returns the client that waits for the result of a command, or nil.
func (p *process) take(seq uint64) member.Waiter {
	a := p.waiting[seq]
	if a == nil {
		return nil
	}
	delete(p.waiting, seq)
	return a
}

// Later implements member.Workers.
func (p *process) Later(work, done func()) {
	p.node.w.schedule(p.node.w.jitter(20*millisecond), "later", p, func() {
		work()
		if p.alive() {
			p.input("done later", p.node.w.jitter(millisecond), done)
		}
	})
}

// After implements member.Workers. The timer runs at the speed of the node's clock.
func (p *process) After(d time.Duration, done func()) {
	p.input("timer", instant(float64(d.Microseconds())*p.node.skew), done)
}

// SetPeers implements member.Network. As in the transport, a peer that is removed
// also loses its connection to this process.
func (p *process) SetPeers(addrs map[cluster.NodeID]string) {
	old := p.peers
	p.peers = maps.Clone(addrs)
	for _, q := range p.node.w.running() {
		l := q.links[p.self.NodeID]
		if _, stays := p.peers[q.self.NodeID]; l != nil && l.far == p && !stays && old[q.self.NodeID] != "" {
			l.disconnect(wire.PeerHungUp)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(p.links)) {
		if addr, ok := p.peers[id]; !ok || addr != p.links[id].addr {
			p.links[id].drop()
			delete(p.links, id)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(p.peers)) {
		if p.links[id] == nil {
			p.links[id] = p.node.w.net.link(p, id, p.peers[id])
		}
	}
}

// Changed implements member.Watcher.
func (p *process) Changed(v *member.View) {
	p.view = v
	p.node.w.checker.changed(p, v)
}

// Progress implements member.Watcher.
func (p *process) Progress(applied, committed, _ uint64) {
	p.progress.applied, p.progress.committed = applied, committed
	p.node.w.checker.progress(p, applied, committed)
}

// Dropped implements member.Watcher.
func (p *process) Dropped(d replica.Dropped) {
	for i := range d.Count {
		if a := p.waiting[d.First+i]; a != nil {
			delete(p.waiting, d.First+i)
			if d.TooFewCopies {
				p.node.w.saw(writeRefused)
			}
			a.rejected(d.Overloaded || d.TooFewCopies)
		}
	}
}

// Unknown implements member.Watcher. It is called when the member can't tell the outcome of a client's command. If the
// cluster is refusing writes, the client is told at once. In other cases, such as after the member has installed a
// snapshot, the client waits for its timeout.
func (p *process) Unknown(seq uint64) {
	if a, d := p.waiting[seq], p.m.Degraded(); a != nil && d != nil && d.Refused {
		delete(p.waiting, seq)
		a.end(history.Unknown)
	}
}

// ReadDone implements member.Watcher.
func (p *process) ReadDone(r replica.ReadDone) {
	if a := p.reading[r.Token]; a != nil {
		delete(p.reading, r.Token)
		a.read(r.Index)
	}
}

// Emit implements member.Watcher.
func (p *process) Emit(e event.Event) {
	p.node.w.logf("%s: %s", p.node.host, e.Text())
	p.node.w.countEvent(p, e)
	if l, ok := e.(event.LeaderChanged); ok && l.Leader == 0 {
		p.checkEvidence("forgets its leader")
	}
}

// Warn implements member.Watcher.
func (p *process) Warn(text string, err error) {
	p.node.w.logf("%s: %s: %v", p.node.host, text, err)
}

// Fail implements member.Watcher.
func (p *process) Fail(err error) {
	if p.why == nil {
		p.why = err
	}
}
