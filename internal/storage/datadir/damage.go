package datadir

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wording"
)

// This file records the damage that was found in a data directory, and the progress of its repair. The record lets the
// next start continue a repair, and shows when a disk keeps failing.

var (
	// ErrNeedsRepair means that a node has stopped because of damage, and that its next start
	// begins the repair.
	ErrNeedsRepair = errors.New("the node must be started again to repair its data")

	// ErrRecurring means that damage was found too often to repair it again.
	ErrRecurring = errors.New("the disk keeps damaging files")
)

const (
	day = 24 * time.Hour
	// reportTime is how long Why reports a finished repair.
	reportTime = 10 * time.Minute
	// keepTime is how long damaged files are kept after their repair.
	keepTime = 7 * day
)

// limits lists the maximum number of automatic repairs within a period. No period exceeds a day.
var limits = []struct {
	repairs int
	within  time.Duration
}{{5, 3 * time.Minute}, {20, day}}

// Repair describes a repair that is not finished.
type Repair struct {
	Damage event.DamageFound  `json:"damage"`
	Method event.RepairMethod `json:"method,omitempty"`

	// DiscardMachine is set if the files of the state machine must not be opened again.
	DiscardMachine bool `json:"discard_machine,omitempty"`
	// LogIncomplete is set if the log opens, but lacks entries that the member has acknowledged.
	LogIncomplete bool `json:"log_incomplete,omitempty"`
	// OwnsAside is set once the folder "damaged" was emptied for this repair, so that it holds no files of an earlier
	// one.
	OwnsAside bool `json:"owns_aside,omitempty"`
	// Rejoin means that nothing is damaged: the member is using the repair procedure to rejoin its cluster after a
	// quorum recovery. A rejoin is not counted or reported as a repair.
	Rejoin bool `json:"rejoin,omitempty"`
	// NewSegment is the number of the rewritten log segment. Once that file exists, earlier segments are obsolete.
	NewSegment uint32 `json:"new_segment,omitempty"`
}

// DamageStop describes the log of a member that has shut down cleanly.
type DamageStop struct {
	Self      cluster.NodeID `json:"self"`
	Segment   uint32         `json:"segment"` // the newest one
	LastIndex uint64         `json:"last_index"`
	Term      uint64         `json:"term"`
	Vote      uint64         `json:"vote"`
}

// DamageRecord holds a data directory's damage history and repair status, along with metadata for detecting future damage. A
// [DamageTracker] persists it.
type DamageRecord struct {
	Repair   Repair               `json:"repair,omitzero"`
	Found    uint64               `json:"found,omitempty"`
	Repaired uint64               `json:"repaired,omitempty"`
	Times    []time.Time          `json:"times,omitempty"` // of the recent damage, oldest first
	Last     event.DamageRepaired `json:"last,omitzero"`
	LastTime time.Time            `json:"last_time,omitzero"`

	// Segment is the number of the newest log segment known to have existed. If that file is lost, the remaining
	// segments still form a valid log, so only this number reveals the loss.
	Segment uint32 `json:"segment,omitempty"`
	// Stop describes the end of the log at a clean shutdown. It is set until the log is opened again; see
	// [DamageRecord.StopAfter].
	Stop *DamageStop `json:"stop,omitempty"`
	// Membership is a spare copy of the membership at some applied index, in case the snapshot is damaged.
	Membership *snapshot.Meta `json:"membership,omitempty"`
	// MachineDamaged is set if the state machine was found damaged, and nothing could replace it.
	MachineDamaged bool `json:"machine_damaged,omitempty"`
}

// StopAfter returns how the log ended at the last clean shutdown, or nil if that is unknown or the log has been
// opened since. newest is the number of the log's newest segment.
func (r DamageRecord) StopAfter(newest uint32) *DamageStop {
	// Each start of the node begins a new log segment. So a newer segment means that the node has run since the
	// shutdown that r.Stop describes, and crashed before it could clear r.Stop.
	if r.Stop == nil || newest > r.Stop.Segment {
		return nil
	}
	return r.Stop
}

// Pending reports whether there is damage that is not repaired yet.
func (r DamageRecord) Pending() bool { return r.Repair.Damage.Part != "" }

// Count adds an occurrence of damage to the repair record.
func (r *DamageRecord) Count() {
	r.Found++
	old := func(at time.Time) bool { return time.Since(at).Abs() > day }
	r.Times = append(slices.DeleteFunc(slices.Clone(r.Times), old), time.Now())
}

// DamageTracker stores the repair record of a data directory. Its methods may be called concurrently.
type DamageTracker struct {
	dir    *Dir
	mu     sync.Mutex // held during Update
	record atomic.Pointer[DamageRecord]
}

// OpenDamageTracker loads the data directory's record of damage and repairs. If the record itself is damaged,
// the tracker starts with an empty one; any unrepaired damage will be detected again.
func OpenDamageTracker(dir *Dir) (*DamageTracker, error) {
	var r DamageRecord
	if _, err := dir.loadDocument(repairsFile, &r); err != nil && !errors.Is(err, ErrDamaged) {
		return nil, err
	}
	t := &DamageTracker{dir: dir}
	t.record.Store(&r)
	return t, nil
}

// Record returns the repair record as last saved. It never waits for the disk.
func (t *DamageTracker) Record() DamageRecord { return *t.record.Load() }

// Update changes the repair record, which is durable on return.
func (t *DamageTracker) Update(change func(*DamageRecord)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.Record()
	change(&r)
	if err := t.dir.saveDocument(repairsFile, t.dir.room, r); err != nil {
		return err
	}
	t.record.Store(&r)
	return nil
}

// Found records damage in a part of the data directory. It returns [ErrRecurring] if damage has recurred so often that
// no further repair should be tried. Damage found while a repair is pending isn't counted again, because one bad block
// can show up both in the state machine and in a snapshot that shares the file.
func (t *DamageTracker) Found(part Part, cause error) error {
	err := t.Update(func(r *DamageRecord) {
		if !r.Pending() {
			r.Count()
		}
		r.Repair.Damage = event.DamageFound{Part: string(part), Err: cause.Error()}
		r.Repair.DiscardMachine = r.Repair.DiscardMachine || part == PartMachine
	})
	return cmp.Or(err, t.CheckLimits())
}

// CheckLimits returns [ErrRecurring] if a repair is pending, and damage was found too often lately.
func (t *DamageTracker) CheckLimits() error {
	r := t.Record()
	for _, l := range limits {
		if n := len(r.Times) - l.repairs - 1; r.Pending() && n >= 0 && time.Since(r.Times[n]).Abs() < l.within {
			return wording.Errorf("%w: more than %d times within %s, and now: %s; replace the disk, and start this node "+
				"with an empty data directory and {--join-only}; to try this disk again, delete %s",
				ErrRecurring, l.repairs, units.Span(l.within.Milliseconds()), r.Repair.Damage.Err, filepath.Join(t.dir.path, repairsFile))
		}
	}
	return nil
}

// Repaired marks the pending repair as finished, and returns the event to emit. The event is zero if the member was
// undamaged and merely rejoined a re-formed cluster.
func (t *DamageTracker) Repaired() (e event.DamageRepaired, err error) {
	err = t.Update(func(r *DamageRecord) {
		found := r.Repair.Damage
		e = event.DamageRepaired{Part: found.Part, Err: found.Err, Method: cmp.Or(r.Repair.Method, event.RepairRewritten)}
		if r.Repair.Rejoin {
			e = event.DamageRepaired{}
		} else {
			r.Repaired++
		}
		r.Repair, r.Last, r.LastTime = Repair{}, e, time.Now()
	})
	return e, err
}

// Abandon cancels a repair that is impossible, so that the node examines its files afresh when it next starts. An
// operator may have restored them by then.
func (t *DamageTracker) Abandon() error {
	return t.Update(func(r *DamageRecord) {
		// Remember that the state machine is damaged. Otherwise the next start might open it without error and serve
		// from it.
		r.MachineDamaged = r.MachineDamaged || r.Repair.DiscardMachine
		r.Repair = Repair{OwnsAside: r.Repair.OwnsAside}
		r.Times = r.Times[:max(len(r.Times)-1, 0)]
	})
}

// SetAside moves parts of the data directory to the folder "damaged" for the pending repair. It first deletes the files
// that an earlier, finished repair has moved there, to limit their disk usage.
func (t *DamageTracker) SetAside(parts ...Part) error {
	// Save OwnsAside before moving anything, so that a repair resumed after a crash doesn't delete what it has moved.
	if !t.Record().Repair.OwnsAside {
		if err := t.dir.FS().RemoveAll(t.dir.AsidePath()); err != nil {
			return err
		}
		if err := t.Update(func(r *DamageRecord) { r.Repair.OwnsAside = true }); err != nil {
			return err
		}
	}
	for _, p := range parts {
		if err := t.dir.SetAside(p); err != nil {
			return err
		}
	}
	return nil
}

// SetFileAside moves the file at path to the folder "damaged", under the given name. See [DamageTracker.SetAside].
func (t *DamageTracker) SetFileAside(path, name string) error {
	if err := t.SetAside(); err != nil {
		return err
	}
	return t.dir.SetFileAside(path, name)
}

// ExpireAside deletes the damaged files that a finished repair has kept, if they are old or the disk is almost full.
func (t *DamageTracker) ExpireAside(diskLow bool) error {
	r := t.Record()
	// Keep the damaged files during a repair, even on a full disk: they may be the only copy of some data.
	if r.Repair != (Repair{}) || r.LastTime.IsZero() || !diskLow && time.Since(r.LastTime) < keepTime {
		return nil
	}
	return t.dir.FS().RemoveAll(t.dir.AsidePath())
}

// Why describes a pending or recently finished repair for `muster why`. It returns nil if there is none.
func (t *DamageTracker) Why() []event.Reason {
	r := t.Record()
	switch age := time.Since(r.LastTime); {
	case r.Repair.Rejoin:
	case r.Pending():
		return []event.Reason{diagnose.DamageRepairing(r.Repair.Damage.Err)}
	case r.Last.Part != "" && age >= 0 && age < reportTime:
		return []event.Reason{diagnose.DamageRepaired(r.Last.Text(), age, r.Last.Err)}
	}
	return nil
}
