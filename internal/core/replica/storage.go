package replica

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Log is the stored log. Entries and Term behave as in raft.Storage. The replica only
// reads it; the caller's log writer writes it.
type Log interface {
	HardState() *raftpb.HardState // nil if there is none
	Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error)
	Term(i uint64) (uint64, error)
	FirstIndex() uint64
	LastIndex() uint64
}

// storage implements raft.Storage with the log and the metadata of the newest snapshot.
type storage struct {
	log    Log
	newest *raftpb.Snapshot // never nil; its index is 0 if there is no snapshot
	conf   uint64           // index of the last applied configuration change
	wanted bool             // raft needs a newer snapshot
	err    error            // why the log could not be read; see Replica.LogError

	unsavable bool // see Replica.SetUnsavable
}

var _ raft.Storage = (*storage)(nil)

// InitialState implements raft.Storage. The stored commit index may be lower than the
// index of the snapshot, because it is written only together with other data. Raft panics
// in that case, so InitialState raises it.
func (s *storage) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	meta := s.newest.GetMetadata()
	hs := &raftpb.HardState{}
	if old := s.log.HardState(); old != nil {
		hs.Term, hs.Vote, hs.Commit = new(old.GetTerm()), new(old.GetVote()), new(old.GetCommit())
	}
	// A snapshot holds only committed entries, so it is safe to raise the commit index to the snapshot's index.
	if hs.GetCommit() < meta.GetIndex() {
		hs.Commit = new(meta.GetIndex())
	}
	// The member has crashed after storing a received snapshot, but before storing the sender's term. Raise the term,
	// and clear the vote of the old term. The member can't have voted in the new term, because a vote is synced before
	// it is sent.
	if hs.GetTerm() < meta.GetTerm() {
		hs.Term, hs.Vote = new(meta.GetTerm()), nil
	}
	return hs, raftpb.EnsureConfState(meta.GetConfState()), nil
}

func (s *storage) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	entries, err := s.log.Entries(lo, hi, maxSize)
	return entries, s.note(err)
}

// note returns err unchanged. If raft would panic on err, note first saves it for
// LogError.
func (s *storage) note(err error) error {
	if err != nil && !errors.Is(err, raft.ErrCompacted) && !errors.Is(err, raft.ErrUnavailable) {
		s.err = err
	}
	return err
}

func (s *storage) Term(i uint64) (uint64, error) {
	if meta := s.newest.GetMetadata(); i == meta.GetIndex() {
		return meta.GetTerm(), nil
	}
	term, err := s.log.Term(i)
	return term, s.note(err)
}

func (s *storage) FirstIndex() (uint64, error) { return s.log.FirstIndex(), nil }
func (s *storage) LastIndex() (uint64, error)  { return s.log.LastIndex(), nil }

// Snapshot implements raft.Storage. It requests a new snapshot if there is a gap between the latest snapshot and the
// log. It normally also does so if the snapshot predates the last configuration change, and so may not list a new
// member; see older_snapshot.go for the exception.
func (s *storage) Snapshot() (*raftpb.Snapshot, error) {
	index := s.newest.GetMetadata().GetIndex()
	if index == 0 || index < s.conf && !s.unsavable || index+1 < s.log.FirstIndex() {
		s.wanted = true
		return nil, raft.ErrSnapshotTemporarilyUnavailable
	}
	return s.newest, nil
}

// check returns an error if entries between the snapshot and the log are missing.
func (s *storage) check() error {
	index, first, last := s.newest.GetMetadata().GetIndex(), s.log.FirstIndex(), s.log.LastIndex()
	// The log must continue where the snapshot ends. With a gap between them, this member would skip the missing
	// entries, and its state would silently differ from the other members' state.
	if index+1 < first || index > last {
		return fmt.Errorf("the log holds entries %d to %d, the newest snapshot is at index %d: they don't match, "+
			"so one of them is missing or damaged", first, last, index)
	}
	return nil
}

// LogError returns why the log could not be read, or nil. Raft panics if it can't read
// committed entries; this tells the caller that such a panic is not a bug.
func (r *Replica) LogError() error { return r.storage.err }
