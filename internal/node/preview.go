package node

import (
	"context"
	"slices"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/statemachine"
)

// This file acts on entries of the log before they are applied, because one command can keep the applier busy for long.

// preview is what the node knows about the entries of its log that are not applied.
type preview struct {
	incomplete atomic.Bool                      // the log could not be read at the start
	committed  atomic.Uint64                    // see cluster.Glance.Previewed
	keyring    atomic.Pointer[committedKeyring] // the newest change of the keyring that took effect at its commit, or nil

	// Owned by the event loop.
	commands []statemachine.Entry      // reused buffer
	commits  map[uint64]*pendingCommit // the calls of Commit, by sequence number
	keyrings []loggedKeyring           // not known to be committed, in the order of the log
	snapshot uint64                    // index of the last snapshot that was received
	opened   uint64                    // the state machine contained the entries up to this index at the start
}

// pendingCommit is the state of a call of Commit.
type pendingCommit struct {
	term  uint64 // the first term in which the node has had a leader since the call, or 0
	index uint64 // of the command in this node's log, or 0
}

// loggedKeyring is a change of the keyring in the log. It may be refused when it is applied.
type loggedKeyring struct {
	*wire.KeyringUpdate
	index uint64
}

// committedKeyring is a committed change of the keyring that will be accepted when it is applied.
type committedKeyring struct {
	*wire.KeyringUpdate
	generation uint64
}

// ReadAhead waits until everything that was committed before the call is applied or previewed; see
// muster.Node.ReadAhead.
func (n *Node) ReadAhead(ctx context.Context) (uint64, error) {
	return n.awaitRead(ctx, !n.preview.incomplete.Load())
}

// previewStored previews the entries that an earlier process has left in the log. snapshot is the index up to which
// the membership is known, and opened the index up to which the state machine contains the entries.
func (n *Node) previewStored(snapshot, opened uint64) {
	log, after := n.cfg.Disk.Log, max(snapshot, opened)
	n.preview.opened = opened
	if n.cfg.Keyring != nil {
		after = snapshot
	} else if _, previews := n.cfg.Disk.Machine.(statemachine.Previewer); !previews {
		return
	}
	for next := after + 1; next <= log.LastIndex(); {
		entries, err := log.Entries(next, log.LastIndex()+1, 1<<20)
		if err != nil { // the node reports the error when raft needs the entry
			n.preview.incomplete.Store(true)
			n.previewGap(next, log.LastIndex())
			return
		}
		n.previewEntries(next, entries)
		next += uint64(len(entries))
	}
}

// previewEntries records that entries have replaced the log from the index first on, and passes their commands to the
// state machine. It is called on the event loop.
func (n *Node) previewEntries(first uint64, entries []*raftpb.Entry) {
	p := &n.preview
	p.dropFrom(first)
	machine, previews := n.cfg.Disk.Machine.(statemachine.Previewer)
	for _, e := range entries {
		index, data := e.GetIndex(), e.GetData()
		if e.GetType() != raftpb.EntryNormal {
			continue
		}
		if !wire.HasCommands(data) {
			if c, err := wire.DecodeUpdate(data); err == nil && changesOnlyKeyring(c) {
				p.keyrings = append(p.keyrings, loggedKeyring{c.Keyring, index})
			}
			continue
		}
		_ = wire.ReadCommands(data, func(id wire.RequestID, cmd []byte) { // the applier reports a corrupt entry
			if c := p.commits[id.Seq]; c != nil && id.Origin == n.cfg.Self.NodeID {
				c.index = index
			}
			if previews && index > p.opened {
				p.commands = append(p.commands, statemachine.Entry{Index: index, Term: e.GetTerm(), Command: cmd})
			}
		})
	}
	if previews {
		machine.Preview(first, p.commands)
		clear(p.commands)
		p.commands = p.commands[:0]
	}
}

// dropFrom forgets the entries from an index on, which are no longer in the log.
func (p *preview) dropFrom(index uint64) {
	p.keyrings = slices.DeleteFunc(p.keyrings, func(k loggedKeyring) bool { return k.index >= index })
	for _, c := range p.commits {
		if c.index >= index {
			c.index = 0
		}
	}
}

// previewSnapshot records that a received snapshot replaces the whole log, including entries below the snapshot's
// index that were never committed.
func (n *Node) previewSnapshot(index uint64) {
	n.preview.snapshot = index
	n.preview.dropFrom(0)
	n.previewGap(0, index)
	n.previewEntries(index+1, nil)
}

// previewGap calls [statemachine.Previewer.PreviewGap], if the state machine has that method.
func (n *Node) previewGap(first, last uint64) {
	if machine, ok := n.cfg.Disk.Machine.(statemachine.Previewer); ok {
		machine.PreviewGap(first, last)
	}
}

// previewCommit updates cluster.Glance.Previewed. It must run after new entries were previewed: the commit index
// rises before that, while the state machine's preview may still have commands that the leader has overwritten.
func (n *Node) previewCommit() {
	committed := n.live.committed.Load()
	n.preview.committed.Store(committed)
	if held := n.m.HeldSnapshot(); held > committed { // the log gets no entries until the applier is idle
		n.previewGap(committed+1, held)
	}
}

// changesOnlyKeyring reports whether c changes the keyring and nothing else. The replica refuses a mixed change.
func changesOnlyKeyring(c wire.Change) bool {
	return c.Keyring != nil && c.Require == nil && len(c.Steps)+len(c.Policy) == 0
}

// expectCommit records that a call of Commit waits for the command with the given sequence number.
func (p *preview) expectCommit(seq uint64) {
	if p.commits == nil {
		p.commits = map[uint64]*pendingCommit{}
	}
	p.commits[seq] = &pendingCommit{}
}

// awaitsSnapshot reports whether a received snapshot is not installed yet.
func (n *Node) awaitsSnapshot() bool { return n.live.applied.Load() < n.preview.snapshot }

// finishCommits finishes the calls of Commit whose commands are committed. It can't leave that to the applier's queue,
// because raft limits the size of that queue. It is called on the event loop, after previewEntries has got the log up
// to the commit index.
func (n *Node) finishCommits() {
	if n.awaitsSnapshot() {
		return // the callers could not predict the state at their commands
	}
	committed, st := n.live.committed.Load(), &n.live.view.Load().Status
	for seq, c := range n.preview.commits {
		var err error
		switch {
		case n.waiters.get(seq) == nil: // the call has already returned
		case c.index != 0 && c.index <= committed:
		case c.index == 0 && c.term != 0 && c.term != st.Term:
			// The command may have been lost with its leader, and the replica would find that out only by applying the log.
			if err = ErrUnknownOutcome; n.m.CancelProposal(seq) {
				err = errRejected
			}
		default:
			if c.term == 0 && st.Leader != 0 {
				c.term = st.Term
			}
			continue
		}
		delete(n.preview.commits, seq)
		if p := n.waiters.take(seq); p != nil {
			p.Finish(c.index, err)
		}
	}
}

// commitKeyrings makes the committed changes of the keyring available to adoptKeyring, so that the revocation of a
// certificate doesn't wait for the applier. It is called on the event loop, while the view is up to date.
func (n *Node) commitKeyrings() {
	p, applied := &n.preview, n.live.applied.Load()
	if n.awaitsSnapshot() {
		return // the snapshot may contain another change with the same version
	}
	for ; len(p.keyrings) > 0 && p.keyrings[0].index <= n.live.committed.Load(); p.keyrings = slices.Delete(p.keyrings, 0, 1) {
		m := p.withCommittedKeyring(n.live.view.Load().Membership)
		if k := p.keyrings[0]; k.index > applied && k.Version == m.KeyringVersion+1 { // the replica accepts a change on the same condition
			p.keyring.Store(&committedKeyring{k.KeyringUpdate, m.Generation})
		}
	}
}

// withCommittedKeyring returns m with the newest keyring that is known to be committed.
func (p *preview) withCommittedKeyring(m cluster.Membership) cluster.Membership {
	if k := p.keyring.Load(); k != nil && k.generation == m.Generation && k.Version > m.KeyringVersion {
		m.Keyring, m.KeyringVersion = k.Sealed, k.Version
	}
	return m
}
