package member

import (
	"fmt"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/storage/snapshot"
)

// ErrLogIncomplete means that damage at the end of the log has destroyed entries that this member
// had acknowledged. It is also an [ErrCorrupt].
var ErrLogIncomplete = fmt.Errorf("%w: the end of the log is lost", ErrCorrupt)

// rewrite tracks the replacement of a damaged snapshot or log while the member runs. The member takes a new snapshot at
// a later index, after which the damaged files are no longer needed.
type rewrite struct {
	log   bool   // the log is damaged
	after uint64 // the new snapshot must have a higher index; 0 until the log has a new segment
	done  func() // nil: nothing is being replaced
}

// Replace takes a new snapshot to replace a damaged one, even if the cluster is idle, and then calls done. Only one
// call of Replace or ReplaceLog may be pending. The node must be in a cluster.
func (s *Snapshots) Replace(done func()) {
	s.rewrite = rewrite{after: s.disk.Log.LastIndex(), done: done}
}

// ReplaceLog is like [Snapshots.Replace], but also deletes all existing segments of the log.
func (s *Snapshots) ReplaceLog(done func()) {
	s.rewrite = rewrite{log: true, done: done}
	// Start a new segment. The current segment may be damaged, and only whole segments can be deleted.
	s.runtime.Append(AppendJob{Rotate: true})
}

// ReplaceDocuments rewrites the files "state" and "peers" in the data directory from memory. It then calls done.
func (m *Member) ReplaceDocuments(done func()) {
	defer done()
	if !m.failed && m.save(m.state) {
		m.runs.replaceFile()
	}
}

// continueRewrite runs after each tick while a damaged log or snapshot waits to be replaced. It takes the new
// snapshot that makes the damaged file unnecessary.
func (s *Snapshots) continueRewrite() {
	if applied, _ := s.Indexes(); applied > max(s.rewrite.after, s.current.snap.Index) {
		s.take()
		return
	}
	// A new snapshot needs a higher applied index, so add a log entry. Use a no-op membership update.
	if self, ok := s.view.Membership.Member(s.cfg.Self.NodeID); ok && s.ticks%s.cfg.timeouts(1) == 0 {
		s.changes.updateOwnEntry(wire.Change{
			Request: fmt.Sprintf("repair-%s-%d-%d", self.ID, s.cfg.Epoch, s.ticks),
			Steps:   []wire.Step{{Op: wire.OpUpdate, Member: s.view.Membership.Renewal(self, s.cfg.Self.Member(self.Role))}},
			Why:     "the member replaces a damaged file",
		})
	}
}

// covers reports whether a snapshot or a compaction at index makes the damaged file unnecessary.
func (r *rewrite) covers(index uint64) bool { return r.after > 0 && index > r.after }

func (r *rewrite) finish() {
	r.done()
	*r = rewrite{}
}

// logMaintained is called when the log writer has compacted the log or started a new segment.
func (s *Snapshots) logMaintained(j AppendJob) {
	if j.Compact > 0 {
		s.emit(event.Compacted{Index: j.Compact})
	}
	switch r := &s.rewrite; {
	case j.Rotate:
		// The log has started a new segment. Remember where the old, possibly damaged segments end: they can be deleted
		// once there is a snapshot beyond this index.
		r.after = s.disk.Log.LastIndex()
	case r.log && r.covers(j.Compact):
		r.finish()
	}
}

// Current returns the snapshot that this member would send, or nil. It may be deleted as
// soon as another one is current.
func (s *Snapshots) Current() *snapshot.Snapshot { return s.current.snap }

// Acquire returns a snapshot at or after index, and pins it until release is called. If there is none, Acquire returns
// nil, and starts a new snapshot provided that index has been applied.
func (s *Snapshots) Acquire(index uint64) (_ *snapshot.Snapshot, release func()) {
	snap := s.current.snap
	if snap != nil && snap.Index >= index {
		return snap, s.disk.Snapshots.Acquire(snap)
	}
	if applied, _ := s.Indexes(); snap != nil && applied >= index {
		s.take()
	}
	return nil, nil
}
