package kv

import (
	"context"

	"github.com/musterhq/muster/internal/kv/engine"
)

// Prepare implements [storehooks.Preparer]. It flushes the database, so that a
// Checkpoint right afterwards has little left to flush.
func (s *Store) Prepare() error { return engineOf(s).Use(engineOf(s).PrepareCheckpoint) }

// Flush makes everything that was applied before the call durable.
func (s *Store) Flush() error { return engineOf(s).Use(engineOf(s).FlushPaced) }

// Checkpoint implements [statemachine.Machine]. The tables in the snapshot are hard
// links, or else copies. The caller must sync the snapshot.
func (s *Store) Checkpoint(dir string) error { return engineOf(s).Checkpoint(dir) }

// CopiesFiles implements [storehooks.Copier].
func (s *Store) CopiesFiles() bool { return engineOf(s).CopiesFiles() }

// BeginCheckpoint implements [storehooks.Copier].
func (s *Store) BeginCheckpoint(dir string) (finish func(context.Context) error, err error) {
	return engineOf(s).BeginCheckpoint(dir)
}

// Durable implements [statemachine.Machine]. It returns the applied index of the last flush.
func (s *Store) Durable() (uint64, error) {
	if err := engineOf(s).Failure(); err != nil {
		return 0, err
	}
	var applied uint64
	err := engineOf(s).Use(func(d *engine.Database) (err error) {
		applied, err = d.Durable()
		return err
	})
	return applied, err
}

// Restore implements [statemachine.Machine]. It links the snapshot's files into a new database, and switches over once
// that database is durable. Reads in progress finish on the old database, which is then deleted. If Restore fails, the
// store keeps its old state. If the disk is full, Restore retries until there is space, unless a sync failed.
//
// An empty directory represents a new cluster's empty state. It is rejected as damaged if the snapshot's index is
// greater than 1.
func (s *Store) Restore(dir string, through uint64) error {
	if err := engineOf(s).Restore(dir, through, applierOf(s).attach); err != nil {
		return err
	}
	hubOf(s).Reset(engineOf(s).State().Current)
	s.preview.dropThrough(through)
	s.changed()
	return nil
}

// Verify implements [statemachine.Verifier]. It reads from the files, not from the store's cache.
func (s *Store) Verify(pace func(n int) error) error { return engineOf(s).Verify(pace) }

// VerifyCheckpoint implements [statemachine.Verifier].
func (s *Store) VerifyCheckpoint(dir string, through uint64, files []string, pace func(n int) error) error {
	return engineOf(s).VerifyCheckpoint(dir, through, files, pace)
}

// Damaged implements [statemachine.Verifier].
func (s *Store) Damaged() <-chan error { return engineOf(s).Damaged() }
