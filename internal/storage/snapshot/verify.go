package snapshot

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"
)

// Pace throttles the verification of a snapshot. It is called before n bytes are read, and may sleep, or return an
// error to stop the verification.
type Pace = func(n int) error

// FullSpeed is a [Pace] that never waits.
func FullSpeed(int) error { return nil }

// Until returns a [Pace] that never waits, and that ends the verification when ctx ends.
func Until(ctx context.Context) Pace { return func(int) error { return ctx.Err() } }

// Check verifies the files that a state machine has written to dir, using the state machine's own checksums. It thus
// detects damage that occurred before the manifest's checksums were computed, and returns [ErrDamaged] for it. It needs
// to read only the listed files.
type Check func(dir string, index uint64, files []string, pace Pace) error

// checkFiles lets the state machine verify the files of a snapshot, if the store has a [Check].
func (s *Store) checkFiles(dir string, index uint64, files []File, pace Pace) error {
	if s.check == nil {
		return nil
	}
	names := make([]string, len(files))
	for i, f := range files {
		names[i] = f.Path
	}
	return s.check(dir, index, names, pace)
}

// Verify reads the manifest and all files of a snapshot. If they are damaged, it returns
// [ErrDamaged], and so does [Snapshot.Damage] from then on. A snapshot that is deleted meanwhile
// counts as damaged.
func (s *Store) Verify(snap *Snapshot, pace Pace) error {
	if err := snap.Damage(); err != nil {
		return err
	}
	_, err := openSnapshot(s.disk.fs, snap.dir, manifestName)
	if err == nil {
		err = snap.verifyFiles(pace)
	}
	if err != nil {
		return snap.noteDamage(err)
	}
	return s.CheckOnce(snap, pace)
}

// CheckOnce asks the state machine to verify snap, unless snap has already passed since the store was opened. Once is
// enough, because the manifest's checksums catch any later damage.
func (s *Store) CheckOnce(snap *Snapshot, pace Pace) error {
	if err := snap.Damage(); err != nil || snap.checked.Load() {
		return err
	}
	if err := s.checkFiles(snap.Dir(), snap.Index, snap.Files, pace); err != nil {
		return snap.noteDamage(err)
	}
	snap.checked.Store(true)
	return nil
}

// verifyFiles reads all files. It returns ErrDamaged if one differs from the manifest.
func (s *Snapshot) verifyFiles(pace Pace) error {
	buf := buffer(s.Size() + 1)
	for _, f := range s.Files {
		// Call pace, which may sleep, before opening the file, so that an open handle doesn't pin a deleted file.
		if err := pace(int(min(f.Size, 1<<30))); err != nil {
			return err
		}
		if err := s.copyFile(discardUntil(pace), f, buf); err != nil {
			return err
		}
	}
	return nil
}

// discardUntil is an io.Writer that discards its input, and fails once the [Pace] function returns an error.
type discardUntil Pace

func (pace discardUntil) Write(p []byte) (int, error) { return len(p), pace(0) }

// copyFile copies f to w. It returns ErrDamaged if f doesn't match the manifest; by then, w may have received the whole
// file.
func (s *Snapshot) copyFile(w io.Writer, f File, buf []byte) error {
	name := filepath.Join(s.Dir(), f.Path)
	file, err := s.disk.fs.Open(name)
	if err != nil {
		return readError(storageError(err))
	}
	defer file.Close()
	sum, size := crc32.New(castagnoli), int64(0)
	for size <= f.Size {
		n, err := file.Read(buf)
		if err != nil && err != io.EOF {
			return readError(storageError(err))
		}
		sum.Write(buf[:n])
		size += int64(n)
		if n > 0 {
			if _, err := w.Write(buf[:n]); err != nil {
				return err
			}
		}
		if err == io.EOF {
			break
		}
	}
	if size != f.Size || sum.Sum32() != f.CRC32C {
		return changed(name, f, size, sum.Sum32())
	}
	return nil
}

// verifySizes returns ErrDamaged unless each file has the size that the manifest states.
func (s *Snapshot) verifySizes() error {
	for _, f := range s.Files {
		name := filepath.Join(s.Dir(), f.Path)
		info, err := s.disk.fs.Stat(name)
		if err != nil {
			return readError(storageError(err))
		}
		if info.Size() != f.Size {
			return fmt.Errorf("%w: %s ends at byte %d, the manifest says %d", ErrDamaged, name, info.Size(), f.Size)
		}
	}
	return nil
}

// Damage returns the damage that was found in the snapshot, or nil. It reads nothing.
func (s *Snapshot) Damage() error {
	if err := s.damage.Load(); err != nil {
		return *err
	}
	return nil
}

// noteDamage remembers err if it is an ErrDamaged, and returns it.
func (s *Snapshot) noteDamage(err error) error {
	if errors.Is(err, ErrDamaged) {
		s.damage.CompareAndSwap(nil, &err)
	}
	return err
}
