package mustertest

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/node/member"
	"github.com/musterhq/muster/internal/node/statehash"
	"github.com/musterhq/muster/internal/storage/datadir"
	"github.com/musterhq/muster/internal/storage/raftlog"
	"github.com/musterhq/muster/internal/storage/snapshot"
	"github.com/musterhq/muster/statemachine"
)

const logFormat = 1

// savedLog is the JSON document that SaveLog writes.
type savedLog struct {
	Format   int                  `json:"log_format"`
	After    uint64               `json:"after"`              // index of the snapshot
	Snapshot map[string][]byte    `json:"snapshot,omitempty"` // its files
	Entries  []savedEntry         `json:"entries"`
	Summary  statemachine.Summary `json:"summary"` // of the state after the last entry
	Final    map[string][]byte    `json:"final"`   // the files of a checkpoint of that state
}

type savedEntry struct {
	Index    uint64   `json:"index"`
	Term     uint64   `json:"term"`
	Commands [][]byte `json:"commands,omitempty"`
}

// SaveLog saves the leader's log to a file for [ReplayLog]. The file holds the newest snapshot, if any, the commands
// after it, and the resulting state with its hashes. The machine must be a [statemachine.Hasher]. SaveLog creates
// missing directories, and fails the test if there are no commands to replay.
//
// Save one file under testdata for each release of a program, and replay it in the tests of later versions.
func (c *Cluster) SaveLog(ctx context.Context, path string) {
	c.t.Helper()
	leader := c.Leader(ctx)
	err := writeFile(path, func(w io.Writer) error {
		saved, err := c.copyLog(leader)
		if err != nil {
			return err
		}
		return json.NewEncoder(w).Encode(saved)
	})
	if err != nil {
		c.t.Fatalf("save the log %s: %v", path, err)
	}
}

// copyLog returns the log of a running member, up to the index that its machine has applied.
func (c *Cluster) copyLog(m *Member) (*savedLog, error) {
	if m.guard == nil {
		return nil, errNoHash
	}
	m.guard.acquire()
	defer m.guard.release()
	summary, err := summarize(m.Machine)
	if err != nil {
		return nil, err
	}
	dir := c.t.TempDir()
	if err := copyConsistent(m.dir, dir); err != nil {
		return nil, err
	}
	saved := &savedLog{Format: logFormat, Summary: summary}
	final := c.t.TempDir()
	if err := m.Machine.Checkpoint(final); err != nil {
		return nil, err
	}
	if saved.Final, err = contents(final); err != nil {
		return nil, err
	}
	if err := saved.readDir(dir, m.guard.through); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(saved.Entries, func(e savedEntry) bool { return len(e.Commands) > 0 }) {
		return nil, errors.New("the log has no command after the newest snapshot; " +
			"call SaveLog before SaveSnapshot, or propose more commands")
	}
	return saved, nil
}

// readDir reads the newest snapshot of a data directory, and the entries after it up to the given index.
func (s *savedLog) readDir(path string, through uint64) (err error) {
	dir, err := datadir.Open(path, datadir.Options{Offline: true})
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, dir.Close()) }()
	snapshots, err := snapshot.Open(dir.SnapshotPath(), dir.FS())
	if err != nil {
		return err
	}
	s.After = member.GenesisIndex
	if newest := snapshots.Newest(); newest != nil && newest.Index > s.After {
		s.After = newest.Index
		if s.Snapshot, err = contents(newest.Dir()); err != nil || s.After == through {
			return err
		}
	}
	log, err := raftlog.Open(dir.LogPath(), raftlog.Options{FS: dir.FS(), ReadOnly: true})
	if err != nil {
		return err
	}
	entries, err := log.Entries(s.After+1, through+1, math.MaxUint64)
	for _, e := range entries {
		saved := savedEntry{Index: e.GetIndex(), Term: e.GetTerm()}
		if e.GetType() == raftpb.EntryNormal && wire.HasCommands(e.GetData()) {
			err = cmp.Or(err, wire.ReadCommands(e.GetData(), func(_ wire.RequestID, command []byte) {
				saved.Commands = append(saved.Commands, command)
			}))
		}
		s.Entries = append(s.Entries, saved)
	}
	return cmp.Or(err, log.Close())
}

// ReplayLog opens the new machine m and replays a file written by [Cluster.SaveLog]. It checks the resulting state
// against the saved hashes, as a member does after an upgrade. It then restores m from the saved final state, which
// must equal the replayed one. This second check covers state migrations, and parts of the state whose hashing has
// changed.
//
// The error names the command that the machine refused, or the parts of the state that differ. Parts without a hash are
// logged. A missing or damaged file ends the test. The machine is closed when the test ends.
func ReplayLog(t testing.TB, path string, m statemachine.Machine) error {
	t.Helper()
	var saved savedLog
	b, err := os.ReadFile(path)
	if err = cmp.Or(err, json.Unmarshal(b, &saved)); err == nil && (saved.Format != logFormat || len(saved.Entries) == 0) {
		err = fmt.Errorf("it has %d entries in format %d, want format %d", len(saved.Entries), saved.Format, logFormat)
	}
	files, final := t.TempDir(), t.TempDir()
	if err = cmp.Or(err, writeContents(files, saved.Snapshot), writeContents(final, saved.Final)); err != nil {
		t.Fatalf("read %s as a file of SaveLog: %v", path, err)
	}
	openMachine(t, m)
	if err := saved.replay(m, files); err != nil {
		return err
	}
	replayed, err := summarize(m)
	if err != nil {
		return fmt.Errorf("nothing could be compared: %w", err)
	}
	if c := statehash.Compare(saved.Summary, replayed, true); len(c.Different) > 0 {
		return fmt.Errorf("%w: the hash of %v differs; %s", statehash.ErrReplayDiffers, c.Different, statehash.Advice)
	}
	if err := m.Restore(final, saved.Entries[len(saved.Entries)-1].Index); err != nil {
		return fmt.Errorf("restore the saved final state: %w", err)
	}
	restored, err := summarize(m)
	switch c := statehash.Compare(restored, replayed, false); {
	case err != nil:
		return fmt.Errorf("hash the saved final state: %w", err)
	case len(c.Different) > 0:
		return fmt.Errorf("%w: the hash of %v differs between the replay and the saved final state; "+
			"Apply has changed, or a migration doesn't give the state that Apply builds", statehash.ErrReplayDiffers, c.Different)
	case len(c.Skipped) > 0:
		t.Logf("warning: not compared, because it has no hash: %v", c.Skipped)
	}
	return nil
}

// replay restores m from the snapshot, whose files are in dir, and applies the entries.
func (s *savedLog) replay(m statemachine.Machine, dir string) error {
	if s.After > member.GenesisIndex {
		if err := m.Restore(dir, s.After); err != nil {
			return fmt.Errorf("restore the snapshot at index %d: %w", s.After, err)
		}
	}
	for _, e := range s.Entries {
		var batch []statemachine.Entry
		for _, command := range e.Commands {
			batch = append(batch, statemachine.Entry{Index: e.Index, Term: e.Term, Command: command})
		}
		if _, err := m.Apply(e.Index, batch); err != nil {
			return fmt.Errorf("apply entry %d: %w", e.Index, err)
		}
	}
	return nil
}

var errNoHash = errors.New("the machine has no method Hash")

// summarize returns the hashes of the state of m.
func summarize(m statemachine.Machine) (statemachine.Summary, error) {
	hasher, ok := m.(statemachine.Hasher)
	if !ok {
		return statemachine.Summary{}, errNoHash
	}
	if finish := statehash.Summarize(m); finish != nil {
		return finish()
	}
	return statehash.SumOnly(hasher)()
}
