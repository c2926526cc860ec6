package member

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/storehooks"
	"github.com/musterhq/muster/statemachine"
)

// Snapshots takes, sends and receives the snapshots of a [Member]. Only the member's event loop may use it.
type Snapshots struct {
	*shared
	changes   *changes // used to recover from damaged files
	retention retention

	current    heldSnapshot   // the newest snapshot that raft knows
	received   heldSnapshot   // received from a peer and offered to raft
	sender     cluster.NodeID // of the last snapshot that was installed; 0 if there was none
	installing bool           // raft installs the received one
	storing    bool           // storeMetadataOnly is writing a snapshot

	taking      bool
	began       uint64 // tick at which taking was set
	took        uint64 // duration of the last attempt, in ticks
	err         error  // why the last snapshot could not be taken
	retryAt     uint64 // no attempt before this tick
	loggedBytes int64  // size of the entries logged since the last snapshot

	attempts uint64 // number of attempts that have begun
	finished uint64 // number of the attempt that returned err
	pauseEnd uint64 // no automatic attempt before this tick
	warnAt   uint64 // a repeated failure is not logged before this tick

	rewrite rewrite

	checkingSize bool
	nextCheck    uint64 // tick of the next check of the state machine's size
	machineBytes int64  // size at the last check; 0 unless the machine is Sized
}

// heldSnapshot is a snapshot that is not deleted until it is released.
type heldSnapshot struct {
	snap    *snapshot.Snapshot // nil if there is none
	release func()
}

func (h *heldSnapshot) set(snap *snapshot.Snapshot, release func()) {
	if h.release != nil {
		h.release()
	}
	h.snap, h.release = snap, release
}

// open initializes s with the snapshot that the replica started from, or nil if there was none.
func (s *Snapshots) open(snap *snapshot.Snapshot, release func()) {
	applied, _ := s.rep.Indexes()
	s.current.set(snap, release)
	s.loggedBytes = s.disk.Log.BytesAfter(applied)
}

func (s *Snapshots) close() {
	s.current.set(nil, nil)
	s.received.set(nil, nil)
}

// maintain runs after each tick. It takes a snapshot when enough entries were
// logged, and releases a received one that raft didn't install.
func (s *Snapshots) maintain() {
	if s.rep == nil {
		return
	}
	if s.received.snap != nil && !s.installing && !s.rep.SnapshotPending() {
		// Release the received snapshot, which Raft no longer needs. Holding it would keep the files that it shares
		// with the state machine on disk.
		s.received.set(nil, nil)
		s.prune()
	}
	s.retention.check()
	switch {
	case s.current.snap == nil:
	case s.overdueBytes() >= 0:
		s.take()
	case s.rewrite.after > 0:
		s.continueRewrite()
	case IsUnsavable(s.err): // Why reports the error until an attempt succeeds
		s.take()
	default:
		s.checkSize()
	}
}

// witnessEntryBytes is the nominal size of a witness's log entry, which has no commands. It is used to decide when the
// witness takes a snapshot.
const witnessEntryBytes = 16

// countLogged counts new log entries towards the next snapshot.
func (s *Snapshots) countLogged(entries []*raftpb.Entry) {
	for _, e := range entries {
		s.loggedBytes += int64(len(e.GetData()))
	}
	if !s.cfg.Self.NodeRole.StoresData() {
		s.loggedBytes += witnessEntryBytes * int64(len(entries))
	}
}

// smallSnapshot is the size in bytes below which all snapshots cost about the same.
const smallSnapshot = 1 << 20

// interval returns how many bytes are logged between two snapshots.
func (s *Snapshots) interval() int64 {
	sharesFiles := s.machineBytes > 0 && storehooks.Copying(s.disk.Machine) == nil
	if sharesFiles || s.current.snap == nil || s.current.snap.Size() <= smallSnapshot {
		return s.cfg.SnapshotLogBytes
	}
	// Scale the interval with the snapshot size. Each snapshot copies the whole state, so with a fixed interval the
	// cost per command would grow with the state.
	return max(s.cfg.SnapshotLogBytes, s.current.snap.Size())
}

// overdueBytes returns how many bytes were logged since the next snapshot became due. The result is
// negative before that.
func (s *Snapshots) overdueBytes() int64 {
	interval := s.interval()
	if s.current.snap == nil || s.disk.Log.FirstIndex() <= s.current.snap.Index {
		return s.loggedBytes - interval
	}
	// Stagger the members' snapshots. Members that start from the same snapshot (the cluster's first, or a received
	// one) would otherwise take all later snapshots in lockstep. Shorten the first interval by a different fraction on
	// each member.
	members := s.view.Membership.Members
	rank := func(id cluster.NodeID) int {
		return max(0, slices.IndexFunc(members, func(x cluster.Member) bool { return x.ID == id }))
	}
	n := max(1, len(members))
	offset := (n + rank(s.cfg.Self.NodeID) - rank(s.sender)) % n // the sender has its offset already
	return s.loggedBytes - interval + interval/int64(n)*int64(offset)
}

const (
	// retryAfter is the minimum time between a failed attempt to take a snapshot and the next one.
	retryAfter = time.Second
	// pauseFactor sets the backoff when the state machine repeatedly fails to take a snapshot, as a multiple of the
	// failed attempt's duration. A failed attempt may cost as much as a successful one, and block the applier.
	pauseFactor = 20
	// warnInterval is the time between two warnings while snapshots keep failing.
	warnInterval = 5 * time.Minute
)

// IsUnsavable reports whether a snapshot has failed because of the state machine, rather than the disk.
func IsUnsavable(err error) bool {
	return errors.Is(err, statemachine.ErrUnsavable) || errors.Is(err, snapshot.ErrInvalid)
}

// Attempts returns the number of attempts to take a snapshot that have begun.
func (s *Snapshots) Attempts() uint64 { return s.attempts }

// LastResult returns the sequence number of the last completed snapshot attempt, and its error, if any.
func (s *Snapshots) LastResult() (attempt uint64, err error) {
	return s.finished, s.err
}

// Request is like [Snapshots.Acquire], but doesn't wait for the pause between automatic attempts.
func (s *Snapshots) Request(index uint64) (_ *snapshot.Snapshot, release func()) {
	s.pauseEnd = 0
	return s.Acquire(index)
}

// FreeSpace shortens the log, because the disk is nearly full. It compacts the log up to the newest snapshot, and takes
// another snapshot if minBytes were logged since. If urgent is set, any new command is enough, because it may have
// deleted data. An urgent snapshot, or one after a failure, begins only when pauseFactor times the duration of the
// previous snapshot has passed since that one began.
//
// FreeSpace reports whether a snapshot or a compaction of the log is under way.
func (s *Snapshots) FreeSpace(minBytes int64, urgent bool) (busy bool) {
	if s.rep == nil || s.current.snap == nil {
		return false
	}
	index := s.current.snap.Index
	s.retention.compactLog(index)
	applied, _ := s.Indexes()
	due := s.disk.Log.BytesAfter(index) >= minBytes
	pauseIsOver := s.ticks > s.began+pauseFactor*s.took
	possible := applied > index && applied >= s.disk.Opened // there are new entries, and the log has been replayed
	if possible && (due && s.err == nil || (due || urgent) && pauseIsOver) {
		s.take()
	}
	return s.taking || s.disk.Log.FirstIndex() <= index
}

// take begins to take a snapshot, unless one is being taken or it is too early for another attempt.
func (s *Snapshots) take() {
	if s.taking || s.ticks < max(s.retryAt, s.pauseEnd) {
		return
	}
	s.taking, s.began = true, s.ticks
	s.attempts++
	var roomErr, err error
	s.runtime.Later(func() {
		if s.cfg.BeforeSnapshot != nil {
			roomErr = s.cfg.BeforeSnapshot()
		}
		if p, ok := s.disk.Machine.(storehooks.Preparer); ok && roomErr == nil {
			err = p.Prepare()
		}
	}, func() {
		if roomErr != nil {
			s.endAttempt(roomErr)
			return
		}
		if err == nil {
			// The job goes through the applier's queue, so it runs between two batches, at a known index.
			s.runtime.Apply(ApplyJob{Checkpoint: true})
			return
		}
		err = fmt.Errorf("state machine: prepare a checkpoint: %w", err)
		if fsys.IsFull(err) {
			s.endAttempt(err)
		} else {
			s.fail(err)
		}
	})
}

// Completed handles the result of a job of the applier. It must be called for each job, in
// order.
func (m *Member) Completed(c Completion) {
	if m.failed {
		return
	}
	if c.Apply != nil {
		if err := m.rep.Applied(*c.Apply); err != nil {
			m.fail(err)
		}
		return
	}
	m.Snapshots.commitDraft(c)
}

// commitDraft saves the applier's checkpoint as a durable snapshot, which then becomes the current snapshot.
func (s *Snapshots) commitDraft(c Completion) {
	if c.err != nil {
		s.endAttempt(c.err)
		return
	}
	// Jobs complete in order, so the replica's membership is now the one at c.index. It must be read here, before the
	// event loop applies further entries.
	raftMeta, err := s.rep.SnapshotMeta(c.index)
	md, logged := raftMeta.GetMetadata(), s.loggedBytes
	if overdue := s.overdueBytes(); overdue > 0 {
		logged -= overdue % max(1, s.interval()) // a late snapshot doesn't shift the following ones
	}
	meta := snapshot.Meta{Index: md.GetIndex(), Term: md.GetTerm(), ConfState: md.GetConfState(), Membership: s.rep.Membership()}
	var taken heldSnapshot
	var writeErr error
	s.runtime.Later(func() {
		if writeErr = c.wait(); writeErr != nil || err != nil {
			c.draft.Abort()
		} else if taken.snap, err = c.draft.Commit(meta); err == nil {
			taken.release = s.disk.Snapshots.Acquire(taken.snap)
		}
	}, func() {
		switch {
		case errors.Is(writeErr, snapshot.ErrStale):
			s.taking = false // a received snapshot has replaced the state
		case writeErr != nil && !canRetryCheckpoint(writeErr):
			s.fail(checkpointError(c.index, writeErr))
		case writeErr != nil:
			s.endAttempt(checkpointError(c.index, writeErr))
		case err != nil:
			s.endAttempt(err)
		default:
			s.endAttempt(nil)
			// Commit has verified and synced the snapshot, so it is now safe to use it and compact the log.
			s.use(taken, raftMeta, logged)
		}
	})
}

// endAttempt records the result of an attempt to take a snapshot. It stops the member if data is damaged or the disk
// has failed. After other errors, such as a full disk, it schedules a retry.
func (s *Snapshots) endAttempt(err error) {
	if errors.Is(err, ErrCaptureBusy) {
		s.taking, s.retryAt = false, s.ticks+1 // a snapshot that is still needed is requested again
		return
	}
	previous := s.err
	s.rep.SetUnsavable(errors.Is(previous, statemachine.ErrUnsavable) && errors.Is(err, statemachine.ErrUnsavable))
	s.taking, s.err, s.finished, s.took = false, err, s.attempts, s.ticks-s.began
	if errors.Is(err, snapshot.ErrDamaged) && !errors.Is(err, statemachine.ErrDamaged) {
		err = fmt.Errorf("%w: %w", statemachine.ErrDamaged, err) // the files came from the state machine
	}
	// Stop instead of retrying. After a failed write or sync the disk's content is unknown, and a damaged state machine
	// may return wrong results.
	if errors.Is(err, snapshot.ErrStorage) || errors.Is(err, statemachine.ErrDamaged) {
		s.fail(err)
		return
	}
	if err != nil {
		s.scheduleRetry(previous)
		s.publish() // the reserve of disk space depends on the error
	}
}

// scheduleRetry sets the time of the next attempt to take a snapshot after a failed one, and logs the failure.
// previous is the result of the attempt before.
func (s *Snapshots) scheduleRetry(previous error) {
	s.retryAt = s.ticks + s.cfg.ticksIn(retryAfter)
	if IsUnsavable(s.err) {
		s.retryAt++ // wait at least the full retryAfter, although part of this tick has passed
		if IsUnsavable(previous) {
			s.pauseEnd = s.ticks + pauseFactor*s.took
		}
	}
	if previous == nil || IsUnsavable(previous) != IsUnsavable(s.err) || s.ticks >= s.warnAt {
		s.warnAt = s.ticks + s.cfg.ticksIn(warnInterval)
		s.runtime.Warn("no snapshot could be taken; trying again", s.err)
	}
}

// use makes a new snapshot current. It compacts the log only up to the previous snapshot, so that slightly lagging
// followers can still catch up. The logged argument is the number of log bytes that the new snapshot covers; they no
// longer count toward the next snapshot.
func (s *Snapshots) use(taken heldSnapshot, meta *raftpb.Snapshot, logged int64) {
	s.loggedBytes = max(0, s.loggedBytes-logged)
	previous := uint64(0)
	if s.current.snap != nil {
		previous = s.current.snap.Index
	}
	if previous >= taken.snap.Index {
		taken.release() // a received one is newer, or nothing was applied since the last
		return
	}
	s.rep.SnapshotTaken(meta)
	s.current.set(taken.snap, taken.release)
	s.prune()
	if r := &s.rewrite; r.covers(taken.snap.Index) && r.log {
		s.runtime.Append(AppendJob{Compact: taken.snap.Index}) // the damaged entries can't be kept for followers
		return
	} else if r.covers(taken.snap.Index) {
		r.finish()
	}
	// Compact the log only as far as a snapshot, not the applied index. The state machine isn't synced, so after a
	// crash it may have to replay every entry since the snapshot.
	s.retention.compactLog(previous)
}

// UseNewest makes the newest snapshot on disk the current one, if this member has applied all of its entries. Such a
// snapshot was received, but raft ignored it. The store never deletes the newest, so two would otherwise stay on disk.
func (s *Snapshots) UseNewest() {
	newest, release := s.disk.Snapshots.AcquireNewest()
	applied, _ := s.Indexes()
	if s.current.snap == nil || s.received.snap != nil || newest == s.current.snap || newest.Index > applied {
		release()
		return
	}
	s.use(heldSnapshot{newest, release}, raftSnapshot(newest), s.loggedBytes-s.disk.Log.BytesAfter(newest.Index))
}

func (s *Snapshots) prune() {
	var err error
	s.runtime.Later(func() { err = s.disk.Snapshots.Prune() }, func() {
		if err != nil {
			s.runtime.Warn("an old snapshot could not be deleted", err)
		}
	})
}

// send streams the current snapshot to the recipient of x, and reports the result to raft.
func (s *Snapshots) send(x *raftpb.Message) {
	to, snap := cluster.NodeID(x.GetTo()), s.current.snap
	// Report a failure if a newer snapshot has replaced the one in Raft's message. Raft then asks again.
	if snap == nil || snap.Index != x.GetSnapshot().GetMetadata().GetIndex() {
		s.rep.SnapshotSent(to, false)
		return
	}
	x = proto.CloneOf(x) // raft still uses its snapshot
	x.Snapshot.Data = sentMembership(snap)
	s.retention.track(to)
	// Hold the snapshot so that it isn't pruned during the transfer. Always report the result, because raft pauses
	// replication to this follower until it gets one.
	release := s.disk.Snapshots.Acquire(snap)
	s.runtime.Stream(to, snap, x, func(err error) {
		release()
		s.rep.SnapshotSent(to, err == nil)
	})
}

// These constants control snapshots that are taken just to free disk space. A snapshot pins files that the state
// machine has since deleted, and an idle cluster would never replace it. So once the state machine stops shrinking, a
// new snapshot is taken if the current one exceeds the machine's size by a sixteenth plus snapshotSlack.
const (
	sizeCheckInterval = 10 * time.Second
	snapshotSlack     = 4 << 20   // bytes
	steadyBytes       = 512 << 10 // the state machine may shrink by that much between two checks
)

// checkSize periodically measures the state machine. If it has shrunk to well below the size of the current snapshot,
// checkSize takes a new snapshot to free disk space.
func (s *Snapshots) checkSize() {
	machine, ok := s.disk.Machine.(storehooks.Sized)
	if !ok || s.checkingSize || s.ticks < s.nextCheck {
		return
	}
	s.checkingSize, s.nextCheck = true, s.ticks+s.cfg.ticksIn(sizeCheckInterval)
	var size int64
	var settled bool
	s.runtime.Later(func() { size, settled = machine.ImageBytes() }, func() {
		steady := settled && s.machineBytes-size <= steadyBytes
		s.checkingSize, s.machineBytes = false, size
		// A new snapshot needs a higher index than the current one.
		if applied, _ := s.Indexes(); steady && s.current.snap != nil && applied > s.current.snap.Index &&
			s.current.snap.Size() > size+size/16+snapshotSlack {
			s.take()
		}
	})
}

// Progress records how many bytes of a snapshot have been sent to a member.
func (s *Snapshots) Progress(to cluster.NodeID, sent int64) { s.rep.SnapshotProgress(to, sent) }
