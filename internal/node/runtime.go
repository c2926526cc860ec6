package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
)

// runtime implements member.Runtime. Its methods are called on the event loop.
type runtime struct{ *Node }

// Send implements member.Network.
func (n runtime) Send(to cluster.NodeID, batch *wire.Batch) { n.tr.Send(to, batch) }

// SetPeers implements member.Network.
func (n runtime) SetPeers(addrs map[cluster.NodeID]string) { n.tr.SetPeers(addrs) }

// Call implements member.Network.
func (n runtime) Call(addr string, to cluster.NodeID, req wire.Request, timeout time.Duration, done member.CallDone) {
	n.live.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, timeout)
		defer cancel()
		resp, hello, err := n.tr.Call(ctx, addr, to, req)
		if n.ctx.Err() == nil { // a call that this node's end has canceled says nothing about the peer
			n.call(func() { done(resp, hello, err) })
		}
	})
}

// Append implements member.Workers.
func (n runtime) Append(j member.AppendJob) {
	if j.Received != nil {
		n.backlog.queuedIndex.Store(j.Received.Index) // the entries up to a received snapshot are never applied
		n.preview.addSnapshot(j.Received.Index)
	}
	if entries := j.Append.Entries; len(entries) > 0 {
		n.preview.addEntries(entries[0].GetIndex(), entries)
	}
	n.appends.put(j)
}

// Apply implements member.Workers.
func (n runtime) Apply(j member.ApplyJob) {
	n.tracer.recordCommit(j)
	if j.Begin != nil {
		n.preview.addStored(n.cfg.Disk.Log, j.Begin.Through, j.Begin.Opened)
	}
	if j.Apply != nil {
		n.backlog.countCommitted(j.Apply.Entries)
		n.finishCommits() // before the applier can finish them with its results
		n.hashes.NoteHashPoints(j.Apply.Entries)
	}
	n.applies.put(j)
}

// Later implements member.Workers.
func (n runtime) Later(work, done func()) {
	n.live.Go(func() {
		work()
		n.call(done)
	})
}

// After implements member.Workers.
func (n runtime) After(d time.Duration, done func()) {
	time.AfterFunc(d, func() { n.call(done) })
}

// Changed implements member.Watcher.
func (n runtime) Changed(v *member.View) {
	// If peers must now authenticate with the cluster token, tell the keyring before publishing the view. Publishing
	// wakes keyring.Keeper, which must already see the new rule in order to close the connections that lack the token.
	if n.cfg.Keyring != nil && v.TokenOnly && !n.idle {
		n.cfg.Keyring.SetExclusive()
	}
	if v.Status.Leader != 0 { // before that, the policy may be an old one from the disk
		n.overrides.CheckPolicy(n.log, &n.cfg.Policy, &v.Membership.Policy)
	}
	n.hashes.SetUnsavable(member.IsUnsavable(v.SnapshotErr))
	n.live.Publish(v)
}

// Progress implements member.Watcher.
func (n runtime) Progress(applied, committed, last uint64) {
	n.live.Applied.Store(applied)
	n.live.Committed.Store(committed)
	n.live.Last.Store(last)
}

// Dropped implements member.Watcher. It finishes the proposals that were not applied and never
// will be.
func (n runtime) Dropped(d replica.Dropped) {
	err := errRejected
	if d.Overloaded {
		err = live.ErrOverloaded
	} else if d.TooFewCopies {
		err = live.ErrTooFewCopies
	}
	for i := range d.Count {
		n.waiters.fail(d.First+i, err)
	}
}

// Unknown implements member.Watcher.
func (n runtime) Unknown(seq uint64) {
	err := errInSnapshot
	if n.m.Degraded() != nil {
		err = errFewCopies
	}
	n.waiters.fail(seq, err)
}

// ReadDone implements member.Watcher.
func (n runtime) ReadDone(r replica.ReadDone) {
	if x := n.reading[r.Token]; x != nil {
		delete(n.reading, r.Token)
		// Publish the commit index and committed keyring changes before waking the reader. Otherwise a caller of
		// ReadAhead could miss a command or a revocation that was committed before its read.
		n.preview.advanceCommit(n.m.HeldSnapshot())
		n.preview.commitKeyrings()
		x.finish(r.Index, nil)
	}
}

// Emit implements member.Watcher.
func (n runtime) Emit(e event.Event) {
	n.emit(e)
	n.forgetRemoved(e)
}

// Warn implements member.Watcher.
func (n runtime) Warn(text string, err error) { n.log.Warn(text, "err", err) }

// Fail implements member.Watcher.
func (n runtime) Fail(err error) { n.live.Stop(err) }
