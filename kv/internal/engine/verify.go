package engine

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
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const tableSuffix = ".sst"

func isTable(name string) bool { return strings.HasSuffix(name, tableSuffix) }

// Verify checks the files of the current database. It reads from the files, not from the
// cache. It holds no reference to the database while it reads tables, so it delays neither
// Restore nor the deletion of compacted tables.
func (e *Engine) Verify(pace func(n int) error) error {
	// Report an error only if a second check fails too, because Pebble may replace its manifest during a check.
	if e.Use(e.verifyLiveMetadata) != nil {
		if err := e.Use(e.verifyLiveMetadata); err != nil {
			return err
		}
	}
	tables, err := e.liveTables()
	if err != nil {
		return err
	}
	for _, path := range tables {
		err := e.verifyTable(path, pace)
		if IsDamage(err) {
			now, listErr := e.liveTables()
			if listErr != nil {
				return listErr // the engine is closed, or another reader has found damage
			}
			if !slices.Contains(now, path) {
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
func (e *Engine) liveTables() (paths []string, err error) {
	err = e.Use(func(d *Database) error {
		levels, err := d.DB.SSTables()
		for _, t := range slices.Concat(levels...) {
			paths = append(paths, e.Path(d.name, t.BackingSSTNum.String()+tableSuffix))
		}
		return err
	})
	return paths, err
}

func (e *Engine) verifyLiveMetadata(d *Database) error {
	if _, err := e.readCurrent(); err != nil {
		return readError(e.Path(currentFile), err)
	}
	return e.verifyMetadata(e.Path(d.name))
}

// verifyBeforeOpen looks for damage that Pebble would overlook when opening dir. If the manifest's marker file is
// missing, Pebble assumes that the database is new. If a manifest record is damaged, it assumes that the manifest ends
// there. Either way, it then deletes the tables that appear to be unused.
func (e *Engine) verifyBeforeOpen(dir string) error {
	names, err := e.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !slices.ContainsFunc(names, isTable) {
		return nil // the database is new, or a crash has interrupted its creation
	}
	return e.verifyMetadata(dir)
}

// verifyMetadata checks Pebble's marker files, options file and manifest for the database in dir.
func (e *Engine) verifyMetadata(dir string) error {
	desc, err := pebble.Peek(dir, e.FS)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return damageIn(dir, err)
	case err != nil:
		return err // a later release may have written the database
	case !desc.Exists || desc.FormatMajorVersion == pebble.FormatDefault:
		return damageIn(dir, errors.New("a marker file is missing"))
	}
	if name := desc.OptionsFilename; name != "" {
		b, err := readFile(e.FS, name)
		if err == nil {
			err = e.readOnlyOptions().CheckCompatibility(dir, string(b))
		}
		if err != nil {
			return readError(name, err)
		}
	}
	b, err := readFile(e.FS, desc.ManifestFilename)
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

// verifyManifest returns an error if any record of a Pebble manifest but the last is invalid. Each record is synced
// before the next is written, so a crash or a concurrent write can affect only the last. Ignoring that record is safe:
// either the database is in an earlier state, from which the Raft log is replayed, or a table is found missing.
func verifyManifest(b []byte) error {
	r, end := record.NewReader(bytes.NewReader(b), 0), 0
	for skipRecord(r) {
		end = int(r.Offset())
	}
	if end == 0 {
		return errors.New("the first record is invalid")
	}
	for at := end + 1; at < len(b); at++ {
		if isFullChunk(b[at:]) {
			return fmt.Errorf("the record at byte %d is invalid", end)
		}
	}
	return nil
}

// skipRecord reads the next record of a Pebble manifest, and reports whether it is valid.
func skipRecord(r *record.Reader) bool {
	content, err := r.Next()
	if err == nil {
		_, err = io.Copy(io.Discard, content)
	}
	return err == nil
}

// VerifyCheckpoint checks the snapshot in dir; see [statemachine.Verifier].
func (e *Engine) VerifyCheckpoint(dir string, through uint64, files []string, pace func(n int) error) error {
	if through <= 1 && len(files) == 0 {
		return nil // the empty state; see Restore
	}
	if d := e.Live(); d != nil {
		pace = d.paceReads(pace)
	}
	if err := e.verifyTables(dir, files, pace); err != nil {
		return err
	}
	db := e.FS.PathJoin(dir, SnapshotDB)
	if err := e.verifyMetadata(db); err != nil {
		return err
	}
	st, err := e.snapshotState(db)
	if err == nil && st.Applied < through {
		return damageIn(db, fmt.Errorf("it contains the state at index %d, want %d", st.Applied, through))
	}
	return err
}

// verifyTables verifies the tables among the given files of dir.
func (e *Engine) verifyTables(dir string, files []string, pace func(n int) error) error {
	for _, name := range files {
		if !isTable(name) {
			continue
		}
		if err := e.verifyTable(e.FS.PathJoin(dir, name), pace); err != nil {
			return err
		}
	}
	return nil
}

// verifyTable compares each block of a table with its checksum. Pebble's
// ValidateBlockChecksums is not used, because it decompresses each block, and skips the blocks
// that hold older versions of values.
func (e *Engine) verifyTable(path string, pace func(n int) error) error {
	t, err := e.OpenTable(path)
	if err != nil {
		return err
	}
	defer closeQuietly(t)
	l, err := t.Layout() // NewReader and Layout verify the footer, the properties and the indexes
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
		if err := pace(int(min(h.Length, uint64(t.file.Size()))) + block.TrailerLen); err != nil {
			return err
		}
		if buf, err = t.ReadBlock(buf, h); err != nil {
			return readError(path, err)
		}
	}
	return nil
}

// Table is an SSTable file that is read directly, without opening its database. Only one goroutine may use it.
type Table struct {
	*sstable.Reader
	file objstorage.Readable
}

// OpenTable opens a table. Damage in it does not stop the store.
func (e *Engine) OpenTable(path string) (Table, error) {
	f, err := e.FS.Open(path)
	if err != nil {
		return Table{}, readError(path, err)
	}
	var t Table
	if t.file, err = sstable.NewSimpleReadable(tableFile{File: &readAhead{File: f}, name: path}); err == nil {
		t.Reader, err = sstable.NewReader(context.Background(), t.file, e.readOnlyOptions().MakeReaderOptions())
	}
	if err != nil {
		closeQuietly(f)
	}
	return t, readError(path, err)
}

// ReadBlock reads a block with its trailer, and verifies the checksum. It reuses buf if that is large enough.
func (t Table) ReadBlock(buf []byte, h block.Handle) ([]byte, error) {
	if h.Length > uint64(t.file.Size()) {
		return buf, fmt.Errorf("the block at byte %d is larger than the file", h.Offset)
	}
	n := int(h.Length) + block.TrailerLen
	buf = slices.Grow(buf[:0], n)[:n]
	if err := t.file.ReadAt(context.Background(), buf, int64(h.Offset)); err != nil || n > maxUnchecked {
		return buf, err
	}
	return buf, checkBlock(buf, int64(h.Offset))
}

// readAhead is a file that serves consecutive small reads from one large read. That saves a system call for each block.
type readAhead struct {
	vfs.File
	buf        [64 << 10]byte
	start, end int64 // the range of the file that is in buf
}

// ReadAt implements vfs.File.
func (f *readAhead) ReadAt(b []byte, off int64) (int, error) {
	end := off + int64(len(b))
	if f.start <= off && off <= f.end && f.end < end && len(b) <= len(f.buf)/4 {
		n, _ := f.File.ReadAt(f.buf[:], off) // if the error affects b, the read below reports it
		f.start, f.end = off, off+int64(n)
	}
	if off < f.start || end > f.end {
		return f.File.ReadAt(b, off)
	}
	return copy(b, f.buf[off-f.start:]), nil
}
