package mustertest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/musterhq/muster/statemachine"
)

// Journal is a state machine that stores every command with its index on disk.
// The result of a command is the number of commands so far: 1 for the first. If
// it gets an index twice or out of order, it returns an error, which stops the
// node. It is unrelated to the journal that the server keeps for backups.
//
// The zero value is ready to use. Before must be set before the node starts.
type Journal struct {
	// Before, if set, is called before each Apply, by the same goroutine. It
	// may block. If it returns an error, the node stops.
	Before func(through uint64, entries []statemachine.Entry) error

	mu       sync.Mutex
	file     *os.File
	through  uint64
	commands []Command
}

// Command is one applied command.
type Command struct {
	Index   uint64
	Command string
}

// line is the JSON value that one Apply writes to the file, on its own line.
type line struct {
	Through  uint64
	Commands []Command
}

const journalFile = "journal"

// Commands returns all applied commands, in order.
func (j *Journal) Commands() []Command {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.commands)
}

// Count returns how often a command was applied.
func (j *Journal) Count(command string) int {
	n := 0
	for _, c := range j.Commands() {
		if c.Command == command {
			n++
		}
	}
	return n
}

// Open implements [statemachine.Machine]. It drops an
// incomplete last line, which a crash may leave.
func (j *Journal) Open(dir string) (uint64, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	name := filepath.Join(dir, journalFile)
	b, err := os.ReadFile(name)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, fmt.Errorf("open journal: %w", err)
	}
	whole := bytes.LastIndexByte(b, '\n') + 1
	if err := j.readLocked(b[:whole]); err != nil {
		return 0, fmt.Errorf("open journal %s: %w", name, err)
	}
	if j.file, err = os.OpenFile(name, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600); err != nil {
		return 0, fmt.Errorf("open journal: %w", err)
	}
	if err := j.file.Truncate(int64(whole)); err != nil {
		return 0, fmt.Errorf("open journal: %w", errors.Join(err, j.file.Close()))
	}
	return j.through, nil
}

// readLocked replaces the state by the one in b, which must consist of complete
// lines.
func (j *Journal) readLocked(b []byte) error {
	j.through, j.commands = 0, nil
	for l := range bytes.Lines(b) {
		var x line
		if err := json.Unmarshal(l, &x); err != nil {
			return err
		}
		j.through = x.Through
		j.commands = append(j.commands, x.Commands...)
	}
	return nil
}

// Apply implements [statemachine.Machine].
func (j *Journal) Apply(through uint64, entries []statemachine.Entry) ([]statemachine.Result, error) {
	if j.Before != nil {
		if err := j.Before(through, entries); err != nil {
			return nil, err
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if through <= j.through {
		return nil, fmt.Errorf("journal: apply through %d: the state is already at index %d", through, j.through)
	}
	x := line{Through: through}
	results := make([]statemachine.Result, len(entries))
	last := j.through + 1 // lowest index that is allowed next
	for i, e := range entries {
		if e.Index < last || e.Index > through {
			return nil, fmt.Errorf("journal: entry with index %d after index %d in an Apply through %d", e.Index, last-1, through)
		}
		last = e.Index
		x.Commands = append(x.Commands, Command{e.Index, string(e.Command)})
		results[i] = len(j.commands) + len(x.Commands)
	}
	b, err := json.Marshal(x)
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	if _, err := j.file.Write(append(b, '\n')); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	j.through, j.commands = through, append(j.commands, x.Commands...)
	return results, nil
}

// Checkpoint implements [statemachine.Machine].
func (j *Journal) Checkpoint(dir string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	b, err := json.Marshal(line{j.through, j.commands})
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, journalFile), append(b, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("checkpoint journal: %w", err)
	}
	return nil
}

// Restore implements [statemachine.Machine].
func (j *Journal) Restore(dir string, through uint64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.restoreLocked(dir, through); err != nil {
		return fmt.Errorf("restore journal: %w", err)
	}
	return nil
}

func (j *Journal) restoreLocked(dir string, through uint64) error {
	b, err := os.ReadFile(filepath.Join(dir, journalFile))
	if err != nil {
		return err
	}
	// A crash between Truncate and Write leaves the journal empty. Restore is then called again.
	if err := j.file.Truncate(0); err != nil {
		return err
	}
	if _, err := j.file.Write(b); err != nil {
		return err
	}
	if err := errors.Join(j.file.Sync(), j.readLocked(b)); err != nil {
		return err
	}
	if j.through != through {
		return fmt.Errorf("the checkpoint is at index %d, want %d", j.through, through)
	}
	return nil
}

// Durable implements [statemachine.Machine].
func (j *Journal) Durable() (uint64, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if err := j.file.Sync(); err != nil {
		return 0, fmt.Errorf("sync journal: %w", err)
	}
	return j.through, nil
}

// Close implements [statemachine.Machine]. Commands and
// Count still work afterwards.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.file.Close()
}
