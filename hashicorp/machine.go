package hashicorp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/statemachine"
)

// Options configures a [Machine]. The zero value is valid.
type Options struct {
	// MaxBatch is the maximum number of entries in a call of ApplyBatch, like MaxAppendEntries of raft.Config. Default 64.
	MaxBatch int

	// NoSnapshotRestoreOnStart is for an FSM that keeps its state on disk, as in raft.Config. If it is set, startup
	// skips restoring a snapshot that this member's FSM has already written or restored. The commands after the
	// snapshot are still replayed. The first start after Import or muster.RestoreFrom always restores the snapshot.
	NoSnapshotRestoreOnStart bool

	// AllowEmptySnapshots accepts snapshots of zero bytes, for an FSM that encodes its empty state that way. By
	// default, if an FSM has applied commands but all its snapshots were empty, the node assumes that snapshots are not
	// implemented, and keeps its whole log.
	AllowEmptySnapshots bool
}

// Machine is a [statemachine.Machine] that runs a raft.FSM, which may be a raft.BatchingFSM. As with hashicorp/raft, a
// start restores the newest snapshot and applies the commands after it.
//
// A command has the same raft.Log on all members and after each restart. Its Index is one more than that of the previous
// command. That is not an index of muster's log, in which commands share entries. Term and AppendedAt never go back.
//
// If the FSM's Snapshot or Persist fails, the node keeps its log and tries again. If Restore fails, the node stops.
//
// Submit commands with [Raft.Apply] or [Apply]. Node.Propose works too: it returns the FSM's response, and its command
// gets the time of the previous command.
type Machine struct {
	fsm     raft.FSM
	opt     Options
	dir     string
	through uint64                   // the applied index of muster's log
	at      atomic.Pointer[position] // of the last command that the FSM has applied

	// The node doesn't call Capture or Restore while a checkpoint is written, so these fields need no lock.
	persists bool    // Persist is known not to be a stub
	last     *header // of the checkpoint in lastDir, or nil
}

// position is the index, term and time of a command. The zero value comes before all commands.
type position struct {
	Index, Term uint64
	UnixNano    int64 // 0 if no command has carried a time
}

func (p position) time() time.Time {
	if p.UnixNano == 0 {
		return time.Time{}
	}
	return time.Unix(0, p.UnixNano).UTC()
}

// NewMachine returns a state machine that wraps fsm. Each call of muster.Start needs a new one. opt may be nil.
func NewMachine(fsm raft.FSM, opt *Options) *Machine {
	m := &Machine{fsm: fsm}
	if opt != nil {
		m.opt = *opt
	}
	if m.opt.MaxBatch <= 0 {
		m.opt.MaxBatch = 64
	}
	m.at.Store(new(position))
	return m
}

// FSM returns the FSM that m runs.
func (m *Machine) FSM() raft.FSM { return m.fsm }

// AppliedIndex returns the raft.Log index up to which the FSM has applied all commands. Any goroutine may call it.
func (m *Machine) AppliedIndex() uint64 { return m.at.Load().Index }

// ReplicatedTime implements [statemachine.Timekeeper].
func (m *Machine) ReplicatedTime() time.Time { return m.at.Load().time() }

// DefaultPolicy implements muster.PolicyDefaulter. As after raft.Raft.AddVoter, each member votes, unless it is a read
// replica. So a write is stored on a majority of the members, even if their number is even or above five.
func (m *Machine) DefaultPolicy() cluster.Policy { return cluster.Policy{AllVote: true} }

// Open implements [statemachine.Machine].
func (m *Machine) Open(dir string) (uint64, error) {
	switch {
	case m.fsm == nil:
		return 0, errors.New("hashicorp.NewMachine got no FSM")
	case m.through > 0:
		return 0, errors.New("this hashicorp.Machine has run before; each start needs a new Machine and a new FSM")
	}
	m.dir = dir
	return 0, nil
}

// Apply implements [statemachine.Machine].
func (m *Machine) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	results := make([]statemachine.Result, 0, len(entries))
	for batch := range slices.Chunk(entries, m.opt.MaxBatch) {
		at := *m.at.Load()
		logs, wanted := make([]*raft.Log, len(batch)), make([]Result, len(batch))
		for i, e := range batch {
			log, encoded := decode(e.Command)
			at.Index, at.Term = at.Index+1, max(at.Term, e.Term)
			if !log.AppendedAt.IsZero() {
				at.UnixNano = max(at.UnixNano, log.AppendedAt.UnixNano())
			}
			log.Index, log.Term, log.AppendedAt = at.Index, at.Term, at.time()
			logs[i] = log
			if encoded && e.Wanted {
				wanted[i] = Result{Index: at.Index, Term: at.Term}
			}
		}
		responses, err := m.applyLogs(logs)
		if err != nil {
			return nil, err
		}
		for i, response := range responses {
			if r := wanted[i]; r.Index > 0 {
				response = Result{Index: r.Index, Term: r.Term, Response: response}
			}
			results = append(results, response)
		}
		m.at.Store(&at)
	}
	m.through = through
	return results, nil
}

// applyLogs passes commands and configurations to the FSM in the same way as hashicorp/raft.
func (m *Machine) applyLogs(logs []*raft.Log) ([]any, error) {
	if fsm, ok := m.fsm.(raft.BatchingFSM); ok {
		responses := fsm.ApplyBatch(logs)
		if len(responses) != len(logs) {
			return nil, fmt.Errorf("FSM.ApplyBatch returned %d responses for %d entries", len(responses), len(logs))
		}
		return responses, nil
	}
	responses := make([]any, len(logs))
	for i, log := range logs {
		if log.Type == raft.LogCommand {
			responses[i] = m.fsm.Apply(log)
		} else if fsm, ok := m.fsm.(raft.ConfigurationStore); ok {
			fsm.StoreConfiguration(log.Index, raft.DecodeConfiguration(log.Data))
		}
	}
	return responses, nil
}

// Capture implements [statemachine.Capturer]. An error of the FSM's Snapshot or Persist doesn't stop the node.
func (m *Machine) Capture() (statemachine.Captured, error) {
	snapshot, err := m.fsm.Snapshot()
	if err == nil && snapshot == nil {
		err = errors.New("it returned nil")
	}
	if err != nil && m.last != nil && m.last.At == *m.at.Load() {
		return &unchanged{m, m.through, *m.last}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w: FSM.Snapshot: %w", statemachine.ErrUnsavable, err)
	}
	return &captured{m, snapshot, m.through, *m.at.Load()}, nil
}

// Checkpoint implements [statemachine.Machine].
func (m *Machine) Checkpoint(dir string) error {
	c, err := m.Capture()
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Checkpoint(context.Background(), dir)
}

// Restore implements [statemachine.Machine].
func (m *Machine) Restore(dir string, through uint64) error {
	skip := m.through == 0 && m.isKnown(through)
	var h header
	err := readCheckpoint(dir, through, func(c checkpoint) error {
		switch h = c.header; {
		case c.SnapshotSize != onlySnapshot && c.At == *m.at.Load():
			return nil // this member has loaded the same import
		case c.snapshot == nil && m.through > 0:
			return errors.New("an imported log without a snapshot can't replace a state")
		case c.snapshot != nil && !skip:
			if err := m.fsm.Restore(io.NopCloser(c.snapshot)); err != nil {
				return fmt.Errorf("FSM.Restore: %w", err)
			}
		}
		for {
			logs, err := c.nextLogs(m.opt.MaxBatch)
			if err != nil {
				return err
			}
			if len(logs) == 0 {
				m.at.Store(new(c.At))
				return nil
			}
			if _, err := m.applyLogs(logs); err != nil {
				return err
			}
		}
	})
	if err != nil {
		return err
	}
	m.through = through
	m.noteCheckpoint(dir, through, h)
	return nil
}

// noteCheckpoint records that the snapshot in dir was written or restored.
func (m *Machine) noteCheckpoint(dir string, through uint64, h header) {
	// Record whether the FSM's Persist is known to be real, rather than a stub that writes nothing. A non-empty
	// snapshot proves it. So does any snapshot taken after the first command, because Checkpoint would have rejected a
	// stub's output.
	m.persists = m.persists || h.SnapshotSize > 0 || h.SnapshotSize == onlySnapshot && h.At.Index > 0
	m.setKnown(through)
	m.linkLast(dir, h)
}

// knownFile is the name of a file that holds one log index: that of the snapshot that the FSM last wrote or restored.
const knownFile = "known-snapshot"

func (m *Machine) isKnown(index uint64) bool {
	b, _ := os.ReadFile(filepath.Join(m.dir, knownFile))
	return m.opt.NoSnapshotRestoreOnStart && bytes.Equal(b, strconv.AppendUint(nil, index, 10))
}

// setKnown writes the index of the last snapshot that the FSM has written or restored to knownFile. It doesn't sync,
// and ignores errors: without the file, the next start merely restores the snapshot again.
func (m *Machine) setKnown(index uint64) {
	if m.opt.NoSnapshotRestoreOnStart {
		_ = os.WriteFile(filepath.Join(m.dir, knownFile), strconv.AppendUint(nil, index, 10), 0o600)
	}
}

// Durable implements [statemachine.Machine].
func (m *Machine) Durable() (uint64, error) { return 0, nil }

// Close implements [statemachine.Machine]. It does not close the FSM.
func (m *Machine) Close() error { return nil }

// captured is a snapshot of the FSM that is not written yet.
type captured struct {
	machine  *Machine
	snapshot raft.FSMSnapshot
	through  uint64
	at       position
}

// Checkpoint implements [statemachine.Captured].
func (c *captured) Checkpoint(ctx context.Context, dir string) error {
	m, h := c.machine, header{At: c.at, SnapshotSize: onlySnapshot}
	err := writeCheckpoint(ctx, dir, c.through, h, func(w io.Writer) error {
		s := &sink{w: w, id: fmt.Sprintf("%d-%d-%d", c.at.Term, c.at.Index, time.Now().UnixMilli())}
		switch err := c.snapshot.Persist(s); {
		case s.err != nil:
			return s.err
		case err != nil:
			return fmt.Errorf("%w: FSMSnapshot.Persist: %w", statemachine.ErrUnsavable, err)
		case s.canceled:
			return fmt.Errorf("%w: FSMSnapshot.Persist canceled the snapshot", statemachine.ErrUnsavable)
		case !s.written && c.at.Index > 0 && !m.persists && !m.opt.AllowEmptySnapshots:
			return fmt.Errorf("%w: FSMSnapshot.Persist wrote nothing; implement it, or set Options.AllowEmptySnapshots "+
				"if the state is really empty", statemachine.ErrUnsavable)
		}
		return s.Close()
	})
	if err == nil {
		m.noteCheckpoint(dir, c.through, h)
	}
	return err
}

// Close implements [statemachine.Captured].
func (c *captured) Close() error {
	c.snapshot.Release()
	return nil
}

// sink is a raft.SnapshotSink. As with raft.FileSnapshotSink, only the first call of Close or Cancel counts.
type sink struct {
	w                io.Writer
	id               string
	closed, canceled bool
	written          bool  // at least one byte
	err              error // of the first write that failed; the FSM may ignore it
}

func (s *sink) ID() string { return s.id }

func (s *sink) Write(p []byte) (n int, err error) {
	if s.err == nil {
		n, s.err = s.w.Write(p)
		s.written = s.written || n > 0
	}
	return n, s.err
}

func (s *sink) Close() error {
	s.closed = true
	return s.err
}

func (s *sink) Cancel() error {
	s.canceled = s.canceled || !s.closed
	return nil
}
