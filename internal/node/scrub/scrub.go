// Package scrub finds damage in the data directory of a running node. It either asks the member to replace the damaged
// part, or records the damage and stops the node, so that package repair can fix it at the next start.
package scrub

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/node/live"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

const (
	// The scrub pauses for scrubPause after each scrubBytes, so it reads at most 8 MiB per second.
	scrubBytes = 1 << 20
	scrubPause = time.Second / 8
	// expireInterval is how often the scrubber checks whether damaged files can be deleted.
	expireInterval = time.Minute
)

// Config configures a Scrubber.
type Config struct {
	Live      *live.State
	Member    Member
	Dir       *datadir.Dir
	Repairs   *datadir.DamageTracker // of Dir
	Identity  datadir.Identity       // replaces a damaged identity file
	Log       Log
	Snapshots Snapshots
	Machine   statemachine.Verifier // nil if the state machine can't verify its files
	Interval  time.Duration         // between two passes; 0 or less: no passes
	DiskLow   func() bool           // reports whether the disk is nearly full
	Emit      func(event.Event)
}

// Member rewrites damaged parts of the data directory. Each Replace method returns when its part has been rewritten, or
// the node has stopped.
type Member interface {
	CurrentSnapshot() (*snapshot.Snapshot, error)
	ReplaceDocuments()
	ReplaceSnapshot()
	ReplaceLog()
}

// Log verifies the files of the Raft log; see [raftlog.Log].
type Log interface {
	Verify(pace func(bytes int) error) error
}

// Snapshots verifies the files of a snapshot; see [snapshot.Store].
type Snapshots interface {
	Verify(*snapshot.Snapshot, snapshot.Pace) error
}

// Scrubber finds and records damaged files in one node's data directory. It is safe for concurrent use.
type Scrubber struct {
	Config

	suspect   chan struct{}                // has a value if the current snapshot must be verified now
	inherited atomic.Bool                  // the pending repair began before this node ran
	waiting   atomic.Pointer[event.Reason] // what the repair of an idle node waits for
}

// New returns a Scrubber that has not started.
func New(cfg Config) *Scrubber {
	s := &Scrubber{Config: cfg, suspect: make(chan struct{}, 1)}
	s.inherited.Store(cfg.Repairs.Record().Pending())
	return s
}

// Start starts the goroutines that find and repair damage.
func (s *Scrubber) Start() {
	s.EmitPending()
	s.Live.Go(s.scrub)
	if s.Machine != nil {
		s.Live.Go(func() {
			select {
			case err := <-s.Machine.Damaged():
				s.Live.Stop(err)
			case <-s.Live.Context().Done():
			}
		})
	}
}

// scrub verifies the files of the data directory again and again, and replaces damaged ones, until
// the node ends. It reads through the page cache, so it finds a bad block only after the system has
// dropped its cached copy.
func (s *Scrubber) scrub() {
	if !s.finishStartRepair() {
		return
	}
	var next <-chan time.Time
	if s.Interval > 0 {
		next = time.After(0)
	}
	expire := time.NewTicker(expireInterval)
	defer expire.Stop()
	for {
		var err error
		select {
		case <-s.Live.Context().Done():
			return
		case <-s.suspect:
			err = s.scrubSnapshot(snapshot.Until(s.Live.Context()))
		case <-expire.C:
			err = s.Repairs.ExpireAside(s.DiskLow())
		case <-next:
			pace := s.scrubPace()
			err = errors.Join(s.scrubDocuments(), s.scrubMachine(pace), s.scrubSnapshot(pace), s.scrubLog(pace))
			next = time.After(s.Interval)
		}
		if err != nil && s.Live.Context().Err() == nil {
			s.Live.Logger.Warn("the data directory could not be verified; trying again later", "err", err)
		}
	}
}

// finishStartRepair completes a repair of the data directory that began before the node started. It first waits until
// the member has applied its committed entries, which may reveal more damage. It returns false if the node has ended.
func (s *Scrubber) finishStartRepair() bool {
	if s.Live.Wait(s.Live.Context(), func(v *member.View) bool { return v.InCluster() && v.Status.Applied > 0 }) != nil {
		return false
	}
	// Wait until the committed entries are applied before finishing the repair: replaying them may reveal more damage.
	committed := s.Live.Committed.Load()
	if s.Live.Wait(s.Live.Context(), func(v *member.View) bool { return v.Status.Applied >= committed }) != nil {
		return false
	}
	if r := s.Repairs.Record(); r.Repair.Damage.Part == string(datadir.PartSnapshot) && r.Repair.Method == "" {
		_ = s.scrubSnapshot(snapshot.Until(s.Live.Context())) // the node has stopped before it had replaced the snapshot
	}
	s.repaired()
	return s.Live.Context().Err() == nil
}

// scrubPace returns the function that limits the read rate of one verification pass over the files.
func (s *Scrubber) scrubPace() snapshot.Pace {
	read := 0
	return func(bytes int) error {
		for read += bytes; read >= scrubBytes && s.Live.Context().Err() == nil; read -= scrubBytes {
			select {
			case <-time.After(scrubPause):
			case <-s.Live.Context().Done():
			case <-s.suspect: // a peer waits for the snapshot, and the pass may take hours
				if err := s.scrubSnapshot(snapshot.Until(s.Live.Context())); err != nil {
					return err
				}
			}
		}
		return s.Live.Context().Err()
	}
}

// scrubDocuments verifies the files "identity", "state" and "peers". If one is damaged, it rewrites them from memory.
func (s *Scrubber) scrubDocuments() error {
	for _, part := range []datadir.Part{datadir.PartIdentity, datadir.PartState, datadir.PartPeers} {
		cause := s.Dir.Verify(part)
		if cause != nil && !errors.Is(cause, datadir.ErrDamaged) {
			return cause
		}
		if cause == nil || !s.found(part, cause) {
			continue
		}
		if err := s.Dir.SaveIdentity(s.Identity); err != nil {
			s.Live.Stop(err)
		}
		s.Member.ReplaceDocuments()
		s.repaired()
	}
	return nil
}

// scrubMachine verifies the state machine's files. Damage stops the node, because only a start can rebuild them.
func (s *Scrubber) scrubMachine(pace snapshot.Pace) error {
	if s.Machine == nil {
		return nil
	}
	err := s.Machine.Verify(pace)
	if errors.Is(err, statemachine.ErrDamaged) {
		s.Live.Stop(err)
	}
	return err
}

// scrubSnapshot replaces a damaged snapshot by a new one. If the state machine is damaged too, it
// stops the node instead.
func (s *Scrubber) scrubSnapshot(pace snapshot.Pace) error {
	snap, err := s.Member.CurrentSnapshot()
	if snap == nil {
		return err
	}
	// Verify without holding a reference to the snapshot, so that a slow verification doesn't keep its files on disk.
	cause := s.Snapshots.Verify(snap, pace)
	// Ignore the result if the snapshot was replaced meanwhile, because its files may have been deleted on purpose.
	if now, err := s.Member.CurrentSnapshot(); now != snap {
		return err
	}
	if !errors.Is(cause, snapshot.ErrDamaged) {
		return cause
	}
	// Record the damage before the repair begins, so that the next start continues the repair after a crash.
	if !s.found(datadir.PartSnapshot, cause) {
		return nil
	}
	// Verify the state machine now, because it may share the damaged file. Taking a new snapshot would reveal that too,
	// but needs a new log entry and thus a quorum. Until then, this node would run on damaged data.
	if err := s.scrubMachine(snapshot.Until(s.Live.Context())); errors.Is(err, statemachine.ErrDamaged) {
		return err
	}
	s.Member.ReplaceSnapshot()
	s.repaired()
	return nil
}

// scrubLog verifies the Raft log, and replaces it if it is damaged. The member can keep its identity, because no state
// is lost: its vote is in memory, and its entries are in memory or already applied. If it ever has to read a damaged
// entry from disk, it stops.
func (s *Scrubber) scrubLog(pace snapshot.Pace) error {
	cause := s.Log.Verify(pace)
	if _, corrupt := errors.AsType[*raftlog.CorruptError](cause); cause != nil && !corrupt {
		return cause
	}
	if cause != nil && s.found(datadir.PartLog, cause) {
		s.Member.ReplaceLog()
		s.repaired()
	}
	// Record the number of the newest log segment. If that segment is lost, the others still form a valid log, so only
	// this number reveals the loss.
	newest, err := raftlog.NewestSegment(s.Dir.FS(), s.Dir.LogPath())
	if err != nil || newest <= s.Repairs.Record().Segment {
		return err
	}
	// Sync the log directory first, so that the recorded number never refers to a segment that a crash can remove.
	if err := fsys.SyncDir(s.Dir.FS(), s.Dir.LogPath()); err != nil {
		s.Live.Stop(fmt.Errorf("%w: %w", datadir.ErrFailed, err))
	} else if err := s.Repairs.Update(func(r *datadir.DamageRecord) { r.Segment = newest }); err != nil {
		s.Live.Stop(err)
	}
	return nil
}
