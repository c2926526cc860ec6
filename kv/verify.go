package kv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

const tableSuffix = ".sst"

func isTable(name string) bool { return strings.HasSuffix(name, tableSuffix) }

// Verify implements [statemachine.Verifier]. It reads from the files, not from the store's
// cache. It holds no reference to the database while it reads tables, so it delays neither
// Restore nor the deletion of compacted tables.
func (s *Store) Verify(pace func(n int) error) error {
	// The engine may replace its manifest during the check, so an error must show twice.
	if s.verifyLiveMetadata() != nil {
		if err := s.verifyLiveMetadata(); err != nil {
			return err
		}
	}
	tables, err := s.liveTables()
	if err != nil {
		return err
	}
	for _, path := range tables {
		err := s.verifyTable(path, pace)
		if IsDamage(err) {
			if now, _ := s.liveTables(); !slices.Contains(now, path) {
				continue // a compaction has replaced the table
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// liveTables returns the paths of the tables that the current database uses.
func (s *Store) liveTables() (paths []string, err error) {
	h, err := s.acquire()
	if err != nil {
		return nil, err
	}
	defer h.release()
	levels, err := h.db.SSTables()
	for _, t := range slices.Concat(levels...) {
		paths = append(paths, s.path(h.name, t.BackingSSTNum.String()+tableSuffix))
	}
	return paths, err
}

func (s *Store) verifyLiveMetadata() error {
	h, err := s.acquire()
	if err != nil {
		return err
	}
	defer h.release()
	if _, err := s.readCurrent(); err != nil {
		return readError(s.path(currentFile), err)
	}
	return s.verifyMetadata(s.path(h.name))
}

// verifyBeforeOpen looks for damage that Pebble would overlook when it opens the database in
// dir. Pebble takes a database without a marker for a new one, and a damaged record for the end
// of the manifest. In both cases it then deletes the tables that it no longer knows.
func (s *Store) verifyBeforeOpen(dir string) error {
	names, err := s.opt.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !slices.ContainsFunc(names, isTable) {
		return nil // the database is new, or a crash has interrupted its creation
	}
	return s.verifyMetadata(dir)
}

// verifyMetadata checks the markers, the options and the manifest of the database in dir.
func (s *Store) verifyMetadata(dir string) error {
	desc, err := pebble.Peek(dir, s.opt.FS)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return damageIn(dir, err)
	case err != nil:
		return err // a later release may have written the database
	case !desc.Exists || desc.FormatMajorVersion == pebble.FormatDefault:
		return damageIn(dir, errors.New("a marker file is missing"))
	}
	if name := desc.OptionsFilename; name != "" {
		b, err := readFile(s.opt.FS, name)
		if err == nil {
			err = s.readOnlyOptions().CheckCompatibility(dir, string(b))
		}
		if err != nil {
			return readError(name, err)
		}
	}
	b, err := readFile(s.opt.FS, desc.ManifestFilename)
	if err == nil {
		err = verifyManifest(b)
	}
	return readError(desc.ManifestFilename, err)
}

func readFile(disk vfs.FS, name string) ([]byte, error) {
	f, err := disk.Open(name)
	if err != nil {
		return nil, err
	}
	defer closeQuietly(f)
	return io.ReadAll(f)
}

// verifyManifest returns an error if a record of a manifest, other than the last one, is
// invalid. Each record is synced before the next one is written, so a crash or a concurrent write
// explains only an invalid last record. Without that record, the database is in an earlier state,
// from which the log is applied again, or it lacks a table.
func verifyManifest(b []byte) error {
	const typeOffset, fullChunk = 6, 1 // in the header of a chunk; see package record
	r, end := record.NewReader(bytes.NewReader(b), 0), 0
	for skipRecord(r) {
		end = int(r.Offset())
	}
	if end == 0 {
		return errors.New("the first record is invalid")
	}
	for at := end + 1; at+typeOffset < len(b); at++ {
		if b[at+typeOffset] == fullChunk && skipRecord(record.NewReader(bytes.NewReader(b[at:]), 0)) {
			return fmt.Errorf("the record at byte %d is invalid", end)
		}
	}
	return nil
}

// skipRecord reads the next record, and reports whether it is valid.
func skipRecord(r *record.Reader) bool {
	content, err := r.Next()
	if err == nil {
		_, err = io.Copy(io.Discard, content)
	}
	return err == nil
}

// VerifyCheckpoint implements [statemachine.Verifier].
func (s *Store) VerifyCheckpoint(dir string, through uint64, files []string, pace func(n int) error) error {
	if through <= 1 && len(files) == 0 {
		return nil // the empty state; see Restore
	}
	if err := s.verifyTables(dir, files, pace); err != nil {
		return err
	}
	db := s.opt.FS.PathJoin(dir, snapshotDBDir)
	if err := s.verifyMetadata(db); err != nil {
		return err
	}
	st, err := snapshotState(s, db)
	if err == nil && st.applied < through {
		return damageIn(db, fmt.Errorf("it contains the state at index %d, want %d", st.applied, through))
	}
	return err
}

// verifyTables verifies the tables among the given files of dir.
func (s *Store) verifyTables(dir string, files []string, pace func(n int) error) error {
	for _, name := range files {
		if !isTable(name) {
			continue
		}
		if err := s.verifyTable(s.opt.FS.PathJoin(dir, name), pace); err != nil {
			return err
		}
	}
	return nil
}

// verifyTable compares each block of a table with its checksum. Pebble's
// ValidateBlockChecksums is not used, because it decompresses each block, and skips the blocks
// that hold older versions of values.
func (s *Store) verifyTable(path string, pace func(n int) error) error {
	f, err := s.opt.FS.Open(path)
	if err != nil {
		return readError(path, err)
	}
	readable, err := sstable.NewSimpleReadable(f)
	var r *sstable.Reader
	if err == nil {
		r, err = sstable.NewReader(context.Background(), readable, s.readOnlyOptions().MakeReaderOptions())
	}
	if err != nil {
		closeQuietly(f)
		return readError(path, err)
	}
	defer closeQuietly(r)
	l, err := r.Layout() // NewReader and Layout verify the footer, the properties and the indexes
	if err != nil {
		return readError(path, err)
	}
	var blocks []block.Handle
	for _, b := range l.Data {
		blocks = append(blocks, b.Handle)
	}
	for _, b := range l.Filter {
		blocks = append(blocks, b.Handle)
	}
	blocks = append(append(blocks, l.ValueBlock...), l.ValueIndex, l.RangeDel, l.RangeKey, l.BlobReferenceIndex)
	var buf []byte
	for _, h := range blocks {
		if h.Length == 0 {
			continue // the table has no such block
		}
		if h.Length > uint64(readable.Size()) {
			return damageIn(path, fmt.Errorf("the block at byte %d is larger than the file", h.Offset))
		}
		n := int(h.Length) + block.TrailerLen
		if err := pace(n); err != nil {
			return err
		}
		buf = slices.Grow(buf[:0], n)[:n]
		if _, err := f.ReadAt(buf, int64(h.Offset)); err != nil {
			return readError(path, err)
		}
		if err := block.ValidateChecksum(block.ChecksumTypeCRC32c, buf, h); err != nil {
			return damageIn(path, err)
		}
	}
	return nil
}

// readOnlyOptions returns the options for reading a database without changing its directory.
// Damage in that database is returned as an error, and does not stop the store.
func (s *Store) readOnlyOptions() *pebble.Options {
	o := &pebble.Options{
		FS:            unlockedFS{s.opt.FS},
		Comparer:      mvcc.NewComparer(),
		ReadOnly:      true,
		DisableWAL:    true,
		Logger:        engineLog{s},
		EventListener: &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	}
	o.EnsureDefaults()
	return o
}

// unlockedFS is a file system that creates no lock files.
type unlockedFS struct{ vfs.FS }

// Lock implements vfs.FS.
func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }
