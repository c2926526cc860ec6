package member

import (
	"errors"
	"fmt"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/core/replica"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// ReformOptions configures the recovery of a cluster from one surviving member.
type ReformOptions struct {
	Now       time.Time         // from which the new term is derived; zero if unknown
	Command   []byte            // see muster.RecoverOptions
	Survivors []cluster.Member  // likewise
	Revision  int64             // likewise
	Policy    map[string]string // settings to change; nil unless the cluster has voter zones
}

// Recovered is the Raft state read from a stopped member's data directory.
type Recovered struct {
	State         State
	SnapshotIndex uint64 // index of the newest snapshot; 0 if there is none
	Term          uint64 // highest term that the member knows
	First         uint64 // first index of the log
	Last          uint64 // last index of the log
	LastTerm      uint64 // term of the last entry
	Commit        uint64 // highest index known to be committed; later entries may be committed too
	Replayed      replica.Replayed
	Doubt         raftlog.Doubt
	Lag           LagRecord // set only by a node that runs
}

// Reformed reports whether the cluster was recovered with this member as its only voter, and the member has written
// nothing since. It returns false if damage has destroyed the end of the log, because the member then needs another
// recovery before it can lead.
func (r *Recovered) Reformed() bool {
	reform := r.State.Reform
	return reform != nil && r.Last == reform.Index && r.LastTerm == reform.Term && !r.Doubt.Damaged
}

// Recover reads the data directory of a stopped member. As at startup, it first
// completes any snapshot installation or [replica.Reform] that a crash has interrupted. If the log is
// read-only, it does so only in memory.
func Recover(self wire.Identity, log *raftlog.Log, store *snapshot.Store, docs StateStore) (Recovered, error) {
	var r Recovered
	if _, err := docs.LoadState(&r.State); err != nil {
		return r, err
	}
	snap := store.Newest()
	if snap != nil {
		r.SnapshotIndex = snap.Index
		if err := fitLog(log, snap); err != nil {
			return r, err
		}
		if err := finishReform(log, r.State.Reform); err != nil {
			return r, err
		}
	}
	hs := log.HardState()
	r.Doubt = log.Doubt()
	r.First, r.Last, r.Term, r.Commit = log.FirstIndex(), log.LastIndex(), hs.GetTerm(), hs.GetCommit()
	if snap == nil {
		return r, nil
	}
	var err error
	if r.LastTerm, err = log.Term(r.Last); err != nil {
		return r, fmt.Errorf("term of index %d: %w", r.Last, err)
	}
	r.Term, r.Commit = max(r.Term, r.LastTerm), max(r.Commit, r.SnapshotIndex)
	if r.Replayed, err = replica.Replay(self.Member(0), log, raftSnapshot(snap)); err != nil {
		return r, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return r, nil
}

// Recovered is like [Recover], but for a running member. The membership and the commit index in the result are those of
// the last applied entry.
func (m *Member) Recovered() Recovered {
	r := Recovered{State: m.state, Replayed: replica.Replayed{Membership: m.Membership(), Joint: m.view.Status.Joint}}
	if snap := m.Snapshots.Current(); snap != nil {
		log, end := m.disk.Log, m.logEnd()
		r.SnapshotIndex, r.First, r.Last, r.LastTerm, r.Doubt = snap.Index, log.FirstIndex(), end.Index, end.Term, log.Doubt()
		r.Commit, _ = m.Indexes()
		r.Term, r.State.Generation = m.view.Status.Term, end.Generation
	}
	return r
}

// logEnd returns the end of the log on disk.
func (m *Member) logEnd() replicated.LogEnd {
	for {
		last := m.disk.Log.LastIndex()
		if term, err := m.disk.Log.Term(last); err == nil { // otherwise the log writer has just replaced the entry
			return replicated.LogEnd{Generation: m.logGeneration(term), Term: term, Index: last}
		}
	}
}

// DecideReform makes the member with the given ID the only member of its cluster, to recover from a lost quorum. It
// only saves the state file. The next call of [Recover], or the member's next start, appends the log entry.
func (r *Recovered) DecideReform(self cluster.NodeID, opt ReformOptions, docs StateStore) error {
	m := r.Replayed.Membership
	only, ok := m.Member(self)
	if !ok {
		return errors.New("this member is missing from the membership in its own log")
	}
	next := r.State
	// The generation counts quorum recoveries. Pick one higher than any this member has seen, so that the cluster
	// refuses members from earlier recoveries.
	next.Generation = max(m.Generation, r.State.Generation, r.State.Newer) + 1
	// Clear the marks that keep this node from starting. Even a rolled-back disk is safe now, because the recovered
	// cluster refuses the old members, which may remember votes or entries that this disk has lost.
	next.Outdated, next.Newer, next.RolledBack, next.Restored = "", 0, "", nil
	next.Stays, next.Successor = false, wire.Successor{}
	next.Rejoins, next.Diverged, next.NodeRole = false, nil, cluster.DataNode // a read replica becomes the only voter
	known := max(r.Term, r.Doubt.Term)                                        // exceed the term of any lost entry
	if r.State.Restored != nil {
		known = max(known, r.State.Restored.Term)
	}
	term := recoveryTerm(known, opt.Now)
	// Append the recovery entry after the whole log, not after the commit index. The lost majority may have committed
	// the later entries, and acknowledged them to clients.
	next.Reform = &replica.Reform{Only: only, Index: r.Last + 1, Term: term, Generation: next.Generation, Unknown: r.Last - r.Commit}
	next.Reform.Policy = opt.Policy
	if len(opt.Command) > 0 {
		next.Reform.Command, next.Reform.Index = opt.Command, r.Last+2
		next.addBaseline()
	}
	kept := replicated.KeptLog{Committed: r.Commit, Revision: opt.Revision, ReformedBy: m.ReformedBy}
	kept.Generation = max(m.Generation, r.State.Generation)
	if opt.Revision != 0 {
		next.Reform.Rejoin.Kept = kept // it has no term and index, so no member discards its data because of it
	}
	if len(opt.Survivors) > 0 {
		kept.Term, kept.Index, kept.Members = r.LastTerm, r.Last, opt.Policy != nil
		next.Reform.Rejoin = replicated.Rejoin{Kept: kept, Index: next.Reform.Index, Approved: map[string]string{}}
		for _, s := range opt.Survivors {
			next.Reform.Rejoin.Approved[s.Name] = s.PeerAddr
		}
	}
	next.Dropped = map[cluster.NodeID]string{}
	for _, other := range m.Members {
		if other.ID != self {
			next.Dropped[other.ID] = other.PeerAddr
		}
	}
	// Save the state before appending the log entry. Otherwise, after a crash in between, the member would have the
	// entry but report the old generation to its peers until the entry is applied.
	if err := docs.SaveState(next); err != nil {
		return err
	}
	r.State = next
	return nil
}

// finishReform writes the entries of a Reform if they are missing. The entries and the hard state are
// one record of the log, so a crash can't leave one without the other.
func finishReform(log *raftlog.Log, r *replica.Reform) error {
	if r == nil || log.LastIndex() >= r.Index {
		return nil
	}
	// The log ended at r.Kept() when the operator started the recovery. A shorter log has lost entries since.
	if last := log.LastIndex(); last != r.Kept() {
		return fmt.Errorf("%w: the cluster was re-formed at index %d, but the log ends at %d; restore the directory, "+
			"or re-form the cluster around another member", ErrCorrupt, r.Index, last)
	}
	err := log.Append([]raftlog.Batch{{
		Entries:   r.Entries(),
		HardState: &raftpb.HardState{Term: new(r.Term), Vote: new(uint64(r.Only.ID)), Commit: new(r.Index)},
		Sync:      true,
	}})
	if err != nil {
		return fmt.Errorf("re-form the cluster: write the log: %w", err)
	}
	return nil
}
