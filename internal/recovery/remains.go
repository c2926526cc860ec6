package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/wording"
)

// This file and the other remains*.go files read a data directory that may be damaged, and reconstruct the member's
// state from the intact files.
//
// Most facts are stored twice. An entry is in the log, and in the state machine or a snapshot. The membership
// is in the snapshot's manifest and its copy, and in a copy saved at shutdown. The identity and the state
// of a member follow from the membership.
//
// The code changes no file. Package repair uses it to start a member, [ForceNew] to re-form a cluster,
// and muster.OpenRemains to save what is intact.

// Remains holds everything that can still be read from a possibly damaged data directory.
type Remains struct {
	Log       *raftlog.Remains
	Snapshots []snapshot.Remains // newest first

	// State is the content of the state file. If StateErr is set, State is derived from the membership, or is zero.
	State    member.State
	StateErr error

	// Last is the last index that the member is known to have had, in its log or a snapshot. If OpenEnd is set,
	// it may have had more.
	Last    uint64
	OpenEnd bool
	// LostEnd is set if entries were lost from the end of the log. Unlike OpenEnd, it is set even if the extent of the
	// loss is known, because a clean shutdown recorded the last index.
	LostEnd bool

	// Membership is the newest membership that can be read. If Exact is set, it is the membership at index Last.
	Membership replicated.Membership
	Joint      bool // the log ends in a joint configuration
	Exact      bool

	// Alone is set if no intact file mentions another member, or if `recover force-new` has made this member the
	// only one.
	Alone bool

	dir    *datadir.Dir
	record datadir.DamageRecord
	stop   *datadir.DamageStop // nil unless the node has shut down cleanly, and has not run since
	met    []cluster.NodeID    // the other members that have connected
}

// ReadRemains reads the directory. The caller must close the result.
func ReadRemains(dir *datadir.Dir) (*Remains, error) {
	repairs, err := datadir.OpenDamageTracker(dir)
	if err != nil {
		return nil, err
	}
	r := &Remains{dir: dir, record: repairs.Record()}
	if r.StateErr = dir.Verify(datadir.PartState); r.StateErr == nil {
		_, r.StateErr = dir.LoadState(&r.State)
	}
	if r.StateErr != nil && !IsDamage(r.StateErr) {
		return nil, r.StateErr
	}
	if r.Snapshots, err = snapshot.ReadRemains(dir.SnapshotPath(), dir.FS()); err != nil {
		return nil, err
	}
	if r.Log, err = raftlog.ReadRemains(dir.FS(), dir.LogPath()); err != nil {
		return nil, err
	}
	r.findEnd()
	if err := r.findMembers(); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close closes the files that Read has opened.
func (r *Remains) Close() { r.Log.Close() }

// IsDamage reports whether err says that a file of the data directory is damaged or missing.
func IsDamage(err error) bool {
	_, log := errors.AsType[*raftlog.CorruptError](err)
	return log || errors.Is(err, datadir.ErrDamaged) || errors.Is(err, snapshot.ErrDamaged) ||
		errors.Is(err, member.ErrCorrupt)
}

// Advice tells the operator how to salvage the intact data in the data directory at path.
func Advice(path string) string {
	return wording.Sprintf("run `muster snapshot save saved.db --data-dir %s`, which saves what is intact and lists what is missing",
		wording.ShellQuote(path))
}

// findEnd works out where the member's log ended, and whether that end is lost. It sets Last, OpenEnd and LostEnd.
func (r *Remains) findEnd() {
	log := r.Log
	r.Last, r.stop = log.Last, r.record.StopAfter(log.Segment)
	r.LostEnd = log.OpenEnd || log.Segment < r.record.Segment || r.record.Repair.LogIncomplete
	r.OpenEnd = r.LostEnd
	if r.stop != nil && !r.record.Repair.LogIncomplete {
		r.LostEnd = r.LostEnd || log.Last < r.stop.LastIndex || log.Segment < r.stop.Segment
		r.Last, r.OpenEnd = r.stop.LastIndex, false
	}
	// Prefer a snapshot that is ahead of the log or conflicts with it: the node may have crashed after receiving the
	// snapshot and before resetting the log.
	if len(r.Snapshots) > 0 && r.Snapshots[0].Snapshot != nil {
		s := r.Snapshots[0].Snapshot
		at, next := log.Term(s.Index), log.Term(s.Index+1)
		if s.Index > r.Last || at != 0 && at != s.Term || next != 0 && next < s.Term {
			r.Last = s.Index
		}
	}
}

// findMembers determines the membership, and whether this member is alone in it. If the state file is lost, it derives
// r.State from the membership.
func (r *Remains) findMembers() error {
	var metErr error
	if r.met, metErr = member.MetPeers(r.dir); metErr != nil && !IsDamage(metErr) {
		return metErr
	}
	if err := r.replayAll(); err != nil {
		return err
	}
	r.Alone = len(r.Membership.Members) == 1
	if hint := r.State.Hint; r.Alone && hint != nil {
		// Check that the sole member really is this node. This node joined an existing cluster, so if its log ends
		// before the entry that added it, the sole member is a peer.
		only := r.Membership.Members[0].ID
		_, listed := hint.Member(only)
		r.Alone = listed && !slices.Contains(r.met, only)
	}
	if !r.Exact || r.OpenEnd { // a lost entry may have added a member, which would have connected
		r.Alone = r.Alone && metErr == nil
		for _, id := range r.met {
			_, removed := r.Membership.Tombstone(id)
			r.Alone = r.Alone && removed
		}
	}
	// An unreadable part of the log may hold entries that overwrote earlier ones. Drop the entries that may have been
	// overwritten, and recompute the membership.
	if !r.Alone {
		r.Log.DropMaybeReplaced()
		if err := r.replayAll(); err != nil {
			return err
		}
	}
	r.Alone = r.Alone || r.Reforming()
	// Rebuild a lost state file from the membership. That doesn't work for a restored node that has never run: only the
	// state file recorded that the node has yet to form a cluster with its peers.
	if r.StateErr != nil && r.Exact && r.HardState().GetTerm() > member.GenesisTerm {
		self, _ := r.Self()
		r.State = member.JoinedState(new(r.Membership.Clone()), self.Name)
		r.State.Begun = true
	}
	return nil
}

// Reforming reports whether an operator has forced a new cluster from this member, but the log entry for that change is
// not written yet. The member writes it when it next starts.
func (r *Remains) Reforming() bool { return r.State.Reform != nil && r.State.Reform.Kept() == r.Last }

// IsMember reports whether the directory is known to be that of a member.
func (r *Remains) IsMember() bool { return r.State.Stage == wire.InCluster }

// HardState returns the newest readable hard state, with its term raised if necessary to that of the last entry. The
// vote may be missing if a later hard state was lost.
func (r *Remains) HardState() *raftpb.HardState {
	hard := r.Log.Hard
	term, vote, commit := hard.GetTerm(), hard.GetVote(), hard.GetCommit()
	if r.stop != nil {
		term, vote = r.stop.Term, r.stop.Vote
	}
	base, _ := r.baseFor(r.Last)
	// Clear the vote when raising the term, because a vote is valid only in its own term.
	if newest := max(r.Log.Term(r.Last), base.Term); newest > term {
		term, vote = newest, 0
	}
	return &raftpb.HardState{Term: &term, Vote: &vote, Commit: new(min(max(commit, base.Index), r.Last))}
}

// LastTerm returns the term of the entry at Last, or 0 if it is unknown.
func (r *Remains) LastTerm() uint64 {
	if base, _ := r.baseFor(r.Last); base.Index == r.Last {
		return base.Term
	}
	return r.Log.Term(r.Last)
}

// Self returns the member to which the directory belongs, without using the identity file. ok is false if the other
// files don't show it.
func (r *Remains) Self() (self cluster.Member, ok bool) {
	switch {
	case r.Reforming():
		return r.State.Reform.Only, true
	case r.stop != nil:
		return r.Membership.Member(r.stop.Self)
	}
	candidates := 0
	for _, m := range r.Membership.Members {
		if !slices.Contains(r.met, m.ID) {
			self, candidates = m, candidates+1
		}
	}
	return self, candidates == 1
}

// Starts returns an upper bound on the number of times that the member has started. Request IDs contain that number, so
// it must not repeat: a caller whose request reused an ID would get the result of an old command.
func (r *Remains) Starts(self cluster.NodeID) (uint64, error) {
	starts := uint64(max(r.Log.Segment, r.record.Segment)) // each start begins a segment
	for i := r.Log.NextIntact(0); i != 0; {
		end := r.Log.Reach(i, raftlog.Intact)
		err := r.Log.Each(i, end+1, func(entries []*raftpb.Entry) error {
			for _, e := range entries {
				starts = max(starts, member.StartOf(e, self))
			}
			return nil
		})
		if err != nil {
			return 0, err
		}
		i = r.Log.NextIntact(end)
	}
	return starts, nil
}

// Damage returns the damage that Read has found in the log, the state and the newest manifest.
func (r *Remains) Damage() (all []error) {
	logErr := r.Log.Damage
	if r.LostEnd {
		logErr = cmp.Or(logErr, fmt.Errorf("%w in %s", member.ErrLogIncomplete, r.dir.LogPath()))
	}
	var manifestErr error
	if len(r.Snapshots) > 0 {
		manifestErr = r.Snapshots[0].ManifestErr
	}
	for _, err := range []error{r.StateErr, logErr, manifestErr} {
		if err != nil {
			all = append(all, err)
		}
	}
	return all
}
