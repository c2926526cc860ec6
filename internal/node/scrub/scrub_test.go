package scrub_test

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/node/scrub"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/fakenode"
	"github.com/musterhq/muster/statemachine"
)

// part is a log or a state machine whose verification reads some bytes, and returns err.
type part struct {
	statemachine.Verifier
	size int
	err  error
}

func (p part) Verify(pace snapshot.Pace) error { return cmp.Or(pace(p.size), p.err) }
func (p part) Damaged() <-chan error           { return nil }

// fakeMember has one snapshot, and notes what it replaces.
type fakeMember struct {
	*fakenode.Node
	current         snapshot.Snapshot
	snapshotDamaged atomic.Bool
}

func (m *fakeMember) CurrentSnapshot() (*snapshot.Snapshot, error) { return &m.current, nil }
func (m *fakeMember) ReplaceDocuments()                            { m.Note("new documents") }
func (m *fakeMember) ReplaceSnapshot()                             { m.Note("new snapshot") }
func (m *fakeMember) ReplaceLog()                                  { m.Note("new log") }

func (m *fakeMember) Verify(*snapshot.Snapshot, snapshot.Pace) error {
	if m.snapshotDamaged.Load() {
		return snapshot.ErrDamaged
	}
	return nil
}

func (m *fakeMember) emit(e event.Event) {
	if _, ok := e.(event.DamageFound); ok {
		m.Note("found")
	} else {
		m.Note("repaired")
	}
}

func (m *fakeMember) expect(t *testing.T, want string) {
	t.Helper()
	synctest.Wait()
	if got := m.Steps(); got != want {
		t.Errorf("steps %q, want %q", got, want)
	}
}

func start(t *testing.T, interval time.Duration, log, machine part) (*scrub.Scrubber, *fakeMember) {
	dir, err := datadir.Open("/data", datadir.Options{FS: crashfs.New()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dir.Close() })
	repairs, err := datadir.OpenDamageTracker(dir)
	if err = errors.Join(err, dir.SaveState(struct{}{}), dir.SavePeers(struct{}{})); err != nil {
		t.Fatal(err)
	}
	m := &fakeMember{Node: fakenode.New(t, 1)}
	s := scrub.New(scrub.Config{
		Live:      m.Live,
		Member:    m,
		Dir:       dir,
		Repairs:   repairs,
		Identity:  dir.Identity(),
		Log:       log,
		Snapshots: m,
		Machine:   machine,
		Interval:  interval,
		DiskLow:   func() bool { return false },
		Emit:      m.emit,
	})
	s.Start()
	return s, m
}

func TestLogIsReadSlowlyAndReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m := start(t, time.Hour, part{size: 80 << 20, err: &raftlog.CorruptError{}}, part{})
		time.Sleep(9 * time.Second)
		m.expect(t, "")
		time.Sleep(time.Second)
		m.expect(t, "found, new log, repaired")
	})
}

func TestOtherErrorsAreNoDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := start(t, time.Hour, part{err: errors.New("too many open files")}, part{})
		m.expect(t, "")
		if err := errors.New("connection reset"); s.SuspectSnapshot(err) || s.RecordStop(err) != err || s.Why() != nil {
			t.Errorf("%v counts as damage", err)
		}
	})
}

func TestSuspectSnapshotInterruptsAPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := start(t, time.Hour, part{size: 1 << 30}, part{})
		m.expect(t, "")
		m.snapshotDamaged.Store(true)
		s.SuspectSnapshot(snapshot.ErrDamaged)
		m.expect(t, "found, new snapshot, repaired")
	})
}

func TestDamagedMachineDoesNotReplaceTheSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := start(t, 0, part{}, part{err: statemachine.ErrDamaged})
		m.snapshotDamaged.Store(true)
		s.SuspectSnapshot(snapshot.ErrDamaged)
		m.expect(t, "found")
		err := s.RecordStop(context.Cause(m.Live.Context()))
		if repair := s.Repairs.Record().Repair; !errors.Is(err, datadir.ErrNeedsRepair) || !repair.DiscardMachine {
			t.Errorf("the node stops with %v, and leaves %+v for its next start", err, repair)
		}
	})
}

func TestRecurringDamageStopsTheNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, m := start(t, time.Second, part{err: &raftlog.CorruptError{}}, part{})
		time.Sleep(time.Minute)
		if err := m.Live.StoppedErr(); !errors.Is(err, datadir.ErrRecurring) {
			t.Errorf("got %v, want a stop with ErrRecurring", err)
		}
	})
}
