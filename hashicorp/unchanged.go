package hashicorp

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/statemachine"
)

// This file reuses the last checkpoint when an FSM refuses to take a snapshot because its state is unchanged. A backup
// or a new member may still need a newer snapshot, because elections and membership changes advance the log index.

// lastDir is the subdirectory of the machine's directory that has hard links to the last checkpoint.
const lastDir = "last-snapshot"

// linkLast hard-links the checkpoint in dir, so that it can be reused after the node moves or deletes dir. The links
// aren't synced, because they are not used after a restart. If linking fails, the checkpoint is simply not reused.
func (m *Machine) linkLast(dir string, h header) {
	m.last = nil
	links := filepath.Join(m.dir, lastDir)
	if m.dir == "" || os.RemoveAll(links) != nil || os.Mkdir(links, 0o700) != nil {
		return
	}
	files, err := os.ReadDir(dir)
	if err != nil {
		return
	}
	for _, f := range files {
		if os.Link(filepath.Join(dir, f.Name()), filepath.Join(links, f.Name())) != nil {
			return
		}
	}
	m.last = &h
}

// unchanged is a statemachine.Captured that copies the previous snapshot, because the FSM has not changed since.
type unchanged struct {
	machine *Machine
	through uint64
	header  header
}

// Checkpoint implements [statemachine.Captured].
func (u *unchanged) Checkpoint(ctx context.Context, dir string) error {
	var writeErr error
	err := readCheckpoint(filepath.Join(u.machine.dir, lastDir), 0, func(last checkpoint) error {
		writeErr = writeCheckpoint(ctx, dir, u.through, u.header, func(w io.Writer) error {
			_, err := io.Copy(w, last.rest)
			return err
		})
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w: FSM.Snapshot has failed, and the last snapshot can't be copied: %w", statemachine.ErrUnsavable, err)
	}
	if writeErr == nil {
		u.machine.noteCheckpoint(dir, u.through, u.header)
	}
	return writeErr
}

// Close implements [statemachine.Captured].
func (*unchanged) Close() error { return nil }
