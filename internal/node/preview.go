package node

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/network/trust"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// This file previews log entries ahead of the applier, which a single slow command can hold up for a long time.

// preview is what the node knows about the entries of its log that are not applied.
type preview struct {
	live    *live.State
	machine storehooks.Previewer // nil if the state machine has no previews
	own     *trust.Keyring       // nil if the node has no token

	incomplete atomic.Bool                      // the log could not be read at the start
	committed  atomic.Uint64                    // see cluster.Glance.Previewed
	keyring    atomic.Pointer[committedKeyring] // the newest change of the keyring that took effect at its commit, or nil
	logged     atomic.Pointer[[]loggedKeyring]  // a copy of keyrings, or nil

	// Owned by the event loop.
	commands []statemachine.Entry      // reused buffer
	commits  map[uint64]*pendingCommit // the calls of Commit, by the sequence number of their last command
	keyrings []loggedKeyring           // not known to be committed, in the order of the log
	snapshot uint64                    // index of the last snapshot that was received
	opened   uint64                    // the state machine contained the entries up to this index at the start
}

// pendingCommit is the state of a call of Commit.
type pendingCommit struct {
	first uint64 // sequence number of the first command
	term  uint64 // the first term in which the node has had a leader since the call, or 0
	index uint64 // of the last command in this node's log, or 0
}

// loggedKeyring is a keyring update that is in the log, but may still be rejected when it is applied.
type loggedKeyring struct {
	*wire.KeyringUpdate
	index uint64
	open  func() *trust.Keyring // decrypts the change, once
}

// committedKeyring is a keyring change that is committed, and is known to succeed once it is applied.
type committedKeyring struct {
	loggedKeyring
	generation uint64
}

// ReadAhead waits until every command that was committed before the call is either applied, or was shown to the state
// machine in advance (see [storehooks.Previewer]); see private.Node.ReadAhead.
func (n *Node) ReadAhead(ctx context.Context) (uint64, error) {
	// If the state machine could not preview all unapplied commands, the read must wait until they are applied.
	return n.awaitRead(ctx, !n.preview.incomplete.Load())
}

// addStored previews the log's unapplied entries at startup. The snapshot parameter is the snapshot's index, and opened
// is the state machine's applied index.
func (p *preview) addStored(log *raftlog.Log, snapshot, opened uint64) {
	after := max(snapshot, opened)
	p.opened = opened
	if p.own != nil {
		// Start scanning at the snapshot, even if the state machine is further ahead. Keyring changes are part of the
		// membership, which is always replayed from the snapshot.
		after = snapshot
	} else if p.machine == nil {
		return
	}
	for next := after + 1; next <= log.LastIndex(); {
		entries, err := log.Entries(next, log.LastIndex()+1, 1<<20)
		if err != nil { // the node reports the error when raft needs the entry
			p.incomplete.Store(true)
			p.addGap(next, log.LastIndex())
			return
		}
		p.addEntries(next, entries)
		next += uint64(len(entries))
	}
}

// addEntries handles new log entries, which overwrite any entries with an index >= first. It lets the state machine
// preview their commands. It runs on the event loop.
func (p *preview) addEntries(first uint64, entries []*raftpb.Entry) {
	// Drop the overwritten entries first, or committing their replacements would mark them as committed too.
	p.dropFrom(first)
	defer p.publishKeyrings()
	for _, e := range entries {
		index, data := e.GetIndex(), e.GetData()
		if e.GetType() != raftpb.EntryNormal {
			continue
		}
		if !wire.HasCommands(data) {
			if c, err := wire.DecodeUpdate(data); err == nil && changesOnlyKeyring(c) {
				open := sync.OnceValue(func() *trust.Keyring { return p.own.With(c.Keyring.Version, c.Keyring.Sealed) })
				p.keyrings = append(p.keyrings, loggedKeyring{c.Keyring, index, open})
			}
			continue
		}
		if p.machine == nil && len(p.commits) == 0 {
			continue
		}
		_ = wire.ReadCommands(data, func(id wire.RequestID, cmd []byte) { // the applier reports a corrupt entry
			if c := p.commits[id.Seq]; c != nil && id.Origin == p.live.Self {
				c.index = index
			}
			if p.machine != nil && index > p.opened {
				p.commands = append(p.commands, statemachine.Entry{Index: index, Term: e.GetTerm(), Command: cmd})
			}
		})
	}
	if p.machine != nil {
		p.machine.Preview(first, p.commands)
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

// addSnapshot records that a received snapshot replaces the whole log, including entries below the snapshot's
// index that were never committed.
func (p *preview) addSnapshot(index uint64) {
	p.snapshot = index
	p.dropFrom(0)
	p.addGap(0, index)
	p.addEntries(index+1, nil)
}

// addGap calls [storehooks.Previewer.PreviewGap], if the state machine has that method.
func (p *preview) addGap(first, last uint64) {
	if p.machine != nil {
		p.machine.PreviewGap(first, last)
	}
}

// advanceCommit publishes the commit index, so that the state machine knows which previewed commands are committed; see
// [storehooks.Previewer] and cluster.Glance.Previewed. New entries must be previewed first, or the commands that they
// overwrite would appear committed.
//
// If a received snapshot is waiting for the applier, held is its index; otherwise held is 0.
func (p *preview) advanceCommit(held uint64) {
	committed := p.live.Committed.Load()
	p.committed.Store(committed)
	if held > committed { // the log gets no entries until the applier is idle
		p.addGap(committed+1, held)
	}
}

// changesOnlyKeyring reports whether c changes the keyring and nothing else. The replica refuses a mixed change.
func changesOnlyKeyring(c wire.Change) bool {
	return c.Keyring != nil && c.Require == nil && len(c.Steps)+len(c.Policy) == 0
}

// expectCommit records that a call of Commit waits for the commands from first to last.
func (p *preview) expectCommit(first, last uint64) {
	if p.commits == nil {
		p.commits = map[uint64]*pendingCommit{}
	}
	p.commits[last] = &pendingCommit{first: first}
}

// awaitsSnapshot reports whether a received snapshot is not installed yet.
func (p *preview) awaitsSnapshot() bool { return p.live.Applied.Load() < p.snapshot }

// finishCommits wakes the callers of Commit whose commands are now committed. It goes by the commit index, because raft
// withholds committed entries while the state machine is behind. It runs on the event loop, after all committed entries
// have been passed to addEntries.
func (n *Node) finishCommits() {
	if n.preview.awaitsSnapshot() {
		return // the callers could not predict the state at their commands
	}
	committed, st := n.live.Committed.Load(), &n.live.View().Status
	for seq, c := range n.preview.commits {
		var err error
		switch {
		case !n.waiters.awaits(seq): // the call has already returned
		case c.index != 0 && c.index <= committed:
		case c.index == 0 && c.term != 0 && c.term != st.Term:
			// The term has changed and the command is not in the log, so it may have been lost with the old leader.
			// Fail the call now. The replica would notice the loss only while applying the log, and callers of Commit
			// must not wait for that.
			err = live.ErrUnknownOutcome
			if n.m.CancelProposal(c.first) {
				err = errRejected
			}
		default:
			if c.term == 0 && st.Leader != 0 {
				c.term = st.Term
			}
			continue
		}
		delete(n.preview.commits, seq)
		if err != nil {
			n.waiters.fail(seq, err)
		} else if p := n.waiters.take(seq); p != nil {
			p.Finish(c.index, nil)
		}
	}
}

// commitKeyrings passes committed keyring changes to keyring.Keeper, so that a certificate revocation takes effect
// without waiting for the applier. It runs on the event loop, when p.live.View is up to date.
func (p *preview) commitKeyrings() {
	applied := p.live.Applied.Load()
	if p.awaitsSnapshot() {
		return // the snapshot may contain another change with the same version
	}
	defer p.publishKeyrings()
	for ; len(p.keyrings) > 0 && p.keyrings[0].index <= p.live.Committed.Load(); p.keyrings = slices.Delete(p.keyrings, 0, 1) {
		m := p.withCommittedKeyring(p.live.View().Membership)
		if k := p.keyrings[0]; k.index > applied && k.Version == m.KeyringVersion+1 { // the replica accepts a change on the same condition
			p.keyring.Store(&committedKeyring{k, m.Generation})
		}
	}
}

// publishKeyrings stores a copy of the keyring changes in the log in p.logged, for other goroutines to read.
func (p *preview) publishKeyrings() {
	if len(p.keyrings) > 0 {
		p.logged.Store(new(slices.Clone(p.keyrings)))
	} else {
		p.logged.Store(nil)
	}
}

// Keyrings returns the current keyring, followed by the newer versions in the Raft log. The node can't tell whether
// the newer versions are committed, so a client's credentials must be valid in all of them. The node must have a
// cluster token.
func (n *Node) Keyrings() []*trust.Keyring {
	// Read p.logged, then p.keyring, then p.own. A keyring change moves through them in that order, so none is missed.
	p, later := &n.preview, []loggedKeyring(nil)
	if logged := p.logged.Load(); logged != nil {
		later = slices.Clip(*logged)
	}
	if k := p.keyring.Load(); k != nil {
		later = append(later, k.loggedKeyring)
	}
	all := []*trust.Keyring{p.own}
	for _, k := range later {
		if k.Version > p.own.Version() {
			all = append(all, k.open())
		}
	}
	return all
}

// withCommittedKeyring returns m with the newest keyring that is known to be committed.
func (p *preview) withCommittedKeyring(m replicated.Membership) replicated.Membership {
	if k := p.keyring.Load(); k != nil && k.generation == m.Generation && k.Version > m.KeyringVersion {
		m.Keyring, m.KeyringVersion = k.Sealed, k.Version
	}
	return m
}
