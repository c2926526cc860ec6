package engine

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const tableSuffix = ".sst"

func isTable(name string) bool { return strings.HasSuffix(name, tableSuffix) }

// hasBlocks reports whether a file is a table or a blob file. Such files never change, and consist of blocks with
// checksums.
func hasBlocks(name string) bool { return isTable(name) || isBlobFile(name) }

// unlimited is a rate limiter that never waits.
func unlimited(int) error { return nil }

// Verify checks the files of the current database. It reads from the files, not from the
// cache. It holds no reference to the database while it reads them, so it delays neither
// Restore nor the deletion of obsolete files.
func (e *Engine) Verify(pace func(n int) error) error {
	files, err := e.liveFiles()
	for err == nil && len(files) > 0 {
		path := files[0]
		if files, err = files[1:], e.verifyFile(path, pace); !IsDamage(err) {
			continue
		}
		now, listErr := e.liveFiles()
		if listErr != nil {
			return listErr // the engine is closed, or another reader has found damage
		}
		isObsolete := func(path string) bool {
			_, found := slices.BinarySearch(now, path)
			return !found
		}
		if isObsolete(path) {
			files, err = slices.DeleteFunc(files, isObsolete), nil
		}
	}
	return err
}

// liveFiles verifies the metadata of the current database, and returns the sorted paths of its tables and blob files.
func (e *Engine) liveFiles() (paths []string, err error) {
	list := func(d *Database) error {
		if _, err := e.readCurrent(); err != nil {
			return readError(e.Path(currentFile), err)
		}
		m, err := e.ReadManifest(e.Path(d.name))
		paths = m.files()
		for i, name := range paths {
			paths[i] = e.Path(d.name, name)
		}
		return err
	}
	// Report an error only if a second check fails too, because Pebble may replace its manifest during a check.
	if e.Use(list) != nil {
		err = e.Use(list)
	}
	return paths, err
}

// verifyBeforeOpen looks for damage that Pebble would overlook when opening dir. If the manifest's marker file is
// missing, Pebble assumes that the database is new. If a manifest record is damaged, it assumes that the manifest ends
// there. Either way, it then deletes the tables that appear to be unused.
func (e *Engine) verifyBeforeOpen(dir string) (m Manifest, err error) {
	names, err := e.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return m, err
	}
	if !slices.ContainsFunc(names, hasBlocks) {
		return m, nil // the database is new, or a crash has interrupted its creation
	}
	if m, err = e.ReadManifest(dir); err != nil {
		return m, err
	}
	return m, e.checkBlobSizes(dir, m)
}

// ReadManifest checks Pebble's marker files, options file and manifest for the database in dir, and returns the files
// that the manifest lists, whether they exist or not. After damage, the list may be incomplete or outdated.
func (e *Engine) ReadManifest(dir string) (m Manifest, err error) {
	desc, err := pebble.Peek(dir, e.FS)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return m, damageIn(dir, err)
	case err != nil:
		return m, err // a later release may have written the database
	case !desc.Exists || desc.FormatMajorVersion == pebble.FormatDefault:
		err = damageIn(dir, errors.New("a marker file is missing"))
	case desc.OptionsFilename != "":
		var b []byte
		if b, err = readFile(e.FS, desc.OptionsFilename); err == nil {
			err = e.readOnlyOptions().CheckCompatibility(dir, string(b))
		}
		err = readError(desc.OptionsFilename, err)
	}
	path := desc.ManifestFilename
	if !desc.Exists {
		path = e.manifestBefore(dir, math.MaxUint64)
	}
	b, readErr := readFile(e.FS, path)
	m, parseErr := parseManifest(b)
	if errors.Is(parseErr, errFirstRecord) {
		// The first record lists all files of its time, and nothing else says which blob files those tables refer to.
		// But Pebble keeps the previous manifest, whose records add up to the same list.
		previous, _ := readFile(e.FS, e.manifestBefore(dir, manifestNumber(e.FS.PathBase(path))))
		m, _ = parseManifest(previous)
		_ = m.applyAll(b)
	}
	return m, cmp.Or(err, readError(path, cmp.Or(readErr, parseErr)))
}

// manifestBefore returns the path of the newest manifest in dir with a number below limit. The file may not exist.
func (e *Engine) manifestBefore(dir string, limit uint64) string {
	var newest uint64
	names, _ := e.FS.List(dir) // the caller has damage to report already
	for _, name := range names {
		if n := manifestNumber(name); n < limit {
			newest = max(newest, n)
		}
	}
	return e.FS.PathJoin(dir, manifestPrefix+fileName(newest, ""))
}

// manifestNumber returns the number in the name of a manifest, or 0 for another file.
func manifestNumber(name string) (n uint64) {
	_, _ = fmt.Sscanf(name, manifestPrefix+"%d", &n)
	return n
}

func readFile(disk vfs.FS, name string) ([]byte, error) {
	f, err := disk.Open(name)
	if err != nil {
		return nil, err
	}
	defer closeQuietly(f)
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	b := make([]byte, info.Size())
	_, err = io.ReadFull(f, b)
	return b, err
}

// VerifyCheckpoint checks the snapshot in dir; see [statemachine.Verifier].
func (e *Engine) VerifyCheckpoint(dir string, through uint64, files []string, pace func(n int) error) error {
	if through <= 1 && len(files) == 0 {
		return nil // the empty state; see Restore
	}
	if d := e.Live(); d != nil {
		pace = d.paceReads(pace)
	}
	if err := e.verifyFiles(dir, files, pace); err != nil {
		return err
	}
	db := e.FS.PathJoin(dir, SnapshotDB)
	st, err := e.snapshotState(db)
	if err == nil && st.Applied < through {
		return damageIn(db, fmt.Errorf("it contains the state at index %d, want %d", st.Applied, through))
	}
	return err
}

// verifyFiles verifies the tables and blob files among the given files of dir.
func (e *Engine) verifyFiles(dir string, files []string, pace func(n int) error) error {
	for _, name := range files {
		if !hasBlocks(name) {
			continue
		}
		if err := e.verifyFile(e.FS.PathJoin(dir, name), pace); err != nil {
			return err
		}
	}
	return nil
}

// verifyFile verifies a table or a blob file.
func (e *Engine) verifyFile(path string, pace func(n int) error) error {
	if isBlobFile(path) {
		return e.verifyBlobFile(path, pace)
	}
	return e.verifyTable(path, pace)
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
	return t.verify(blocks, pace)
}
