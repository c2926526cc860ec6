package engine

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
)

// This file reads and writes Pebble's manifest, as of engineFormat. Pebble's API doesn't list blob files, and can't
// open a database with a missing table or a damaged manifest.

const manifestPrefix = "MANIFEST-"

// These tags identify the fields of a record in the manifest; see Pebble's internal/manifest/version_edit.go.
const (
	tagComparator      = 1
	tagLogNumber       = 2
	tagNextFileNumber  = 3
	tagLastSequence    = 4
	tagDeletedFile     = 6
	tagPrevLogNumber   = 9
	tagNewFile2        = 100
	tagNewFile4        = 103 // like tagNewFile2, followed by custom fields
	tagCreatedBacking  = 105
	tagRemovedBacking  = 106
	tagNewBlobFile     = 107
	tagDeletedBlobFile = 108

	customEnd            = 1
	customVirtual        = 66
	customBlobReferences = 69
)

// Manifest lists the files of a database.
type Manifest struct {
	tables map[uint64]tableInfo // by number
	blobs  map[uint64]blobInfo  // by ID
}

// tableInfo describes an SSTable.
type tableInfo struct {
	Smallest, Largest             pebble.InternalKey
	SmallestSeqNum, LargestSeqNum pebble.SeqNum

	level, number, size uint64
	file                uint64 // differs from number if the table is virtual: only a part of its file
	references          []blobReference
	referenceDepth      uint64 // how many of the referenced blob files may overlap
}

// blobReference says that a table has values in a blob file.
type blobReference struct{ id, valueBytes uint64 }

// blobInfo describes a blob file. When Pebble rewrites a blob file, the ID stays and the file number changes.
type blobInfo struct{ file, size, valueBytes, created uint64 }

// Name returns the name of the table's file.
func (t tableInfo) Name() string { return fileName(t.file, tableSuffix) }

func (b blobInfo) name() string { return fileName(b.file, blobSuffix) }

func fileName(number uint64, suffix string) string { return fmt.Sprintf("%06d%s", number, suffix) }

func newManifest() Manifest { return Manifest{map[uint64]tableInfo{}, map[uint64]blobInfo{}} }

// sortedTables returns the tables, sorted by number.
func (m Manifest) sortedTables() []tableInfo {
	return slices.SortedFunc(maps.Values(m.tables), func(a, b tableInfo) int { return cmp.Compare(a.number, b.number) })
}

// sizeWithValues estimates the size of the table t together with its share of the blob files.
func (m Manifest) sizeWithValues(t tableInfo) int64 {
	size := float64(t.size)
	for _, r := range t.references {
		b := m.blobs[r.id]
		size += float64(b.size) * float64(r.valueBytes) / float64(max(b.valueBytes, 1))
	}
	return int64(size)
}

// files returns the sorted names of all tables and blob files.
func (m Manifest) files() (names []string) {
	for _, t := range m.tables {
		names = append(names, t.Name())
	}
	for _, b := range m.blobs {
		names = append(names, b.name())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// parseManifest decodes a manifest. If any record but the last is invalid, it returns an error, together with the
// files that the other records list.
//
// Each record is synced before the next is written, so a crash or a concurrent write can affect only the last. Ignoring
// that record is safe: either the database is in an earlier state, from which the Raft log is replayed, or a file is
// found missing.
func parseManifest(b []byte) (Manifest, error) {
	m := newManifest()
	return m, m.applyAll(b)
}

var errFirstRecord = errors.New("the first record is invalid")

// applyAll applies the valid records of a manifest to m. Its error is that of parseManifest.
func (m Manifest) applyAll(b []byte) (err error) {
	r, end := record.NewReader(bytes.NewReader(b), 0), 0
	var edit bytes.Buffer
	for readRecord(r, &edit) {
		end, err = int(r.Offset()), cmp.Or(err, m.apply(edit.Bytes()))
	}
	if end == 0 {
		err = errFirstRecord
	}
	for at := end + 1; at < len(b); {
		edit, n := decodeRecord(b[at:])
		if at += max(n, 1); n > 0 {
			err = cmp.Or(err, fmt.Errorf("the record at byte %d is invalid", end), m.apply(edit))
		}
	}
	return err
}

// decodeRecord returns the content and the encoded size of the valid record with which b begins, or the size 0. Unlike
// Pebble's reader, it can start anywhere. A record has one or more chunks; see Pebble's record package for the format.
func decodeRecord(b []byte) (content []byte, size int) {
	const lengthOffset, typeOffset = 4, 6
	const full, first, middle, last = 1, 2, 3, 4
	for len(b) > typeOffset {
		kind, end := b[typeOffset], typeOffset+1+int(binary.LittleEndian.Uint16(b[lengthOffset:]))
		expected := size == 0 && (kind == full || kind == first) || size > 0 && (kind == middle || kind == last)
		if !expected || end > len(b) || checksum(b[typeOffset:end]) != binary.LittleEndian.Uint32(b) {
			break
		}
		content, size, b = append(content, b[typeOffset+1:end]...), size+end, b[end:]
		if kind == full || kind == last {
			return content, size
		}
	}
	return nil, 0
}

// readRecord replaces the content of edit by the next record of a manifest, and reports whether that record is valid.
func readRecord(r *record.Reader, edit *bytes.Buffer) bool {
	edit.Reset()
	content, err := r.Next()
	if err == nil {
		_, err = edit.ReadFrom(content)
	}
	return err == nil
}

// apply adds and removes the files that one record of the manifest names.
func (m Manifest) apply(edit []byte) error {
	d := &decoder{rest: edit}
	for len(d.rest) > 0 {
		switch tag := d.uint(); tag {
		case tagComparator:
			d.bytes()
		case tagLogNumber, tagNextFileNumber, tagLastSequence, tagPrevLogNumber, tagRemovedBacking:
			d.uint()
		case tagCreatedBacking:
			d.uint()
			d.uint()
		case tagNewFile2, tagNewFile4:
			t := d.table(tag == tagNewFile4)
			m.tables[t.number] = t
		case tagDeletedFile:
			if level, number := d.uint(), d.uint(); m.tables[number].level == level {
				delete(m.tables, number)
			}
		case tagNewBlobFile:
			id := d.uint()
			m.blobs[id] = blobInfo{file: d.uint(), size: d.uint(), valueBytes: d.uint(), created: d.uint()}
		case tagDeletedBlobFile:
			if id, file := d.uint(), d.uint(); m.blobs[id].file == file {
				delete(m.blobs, id)
			}
		default:
			return fmt.Errorf("a record has the unknown tag %d", tag)
		}
	}
	if d.failed {
		return errors.New("a record ends within a field")
	}
	return nil
}

func (d *decoder) key() pebble.InternalKey {
	b := d.bytes()
	n := len(b) - 8
	if n < 0 {
		d.fail()
		return pebble.InternalKey{}
	}
	return pebble.InternalKey{UserKey: bytes.Clone(b[:n]), Trailer: pebble.InternalKeyTrailer(binary.LittleEndian.Uint64(b[n:]))}
}

func (d *decoder) table(hasCustomFields bool) tableInfo {
	t := tableInfo{level: d.uint(), number: d.uint(), size: d.uint(), Smallest: d.key(), Largest: d.key()}
	t.file, t.SmallestSeqNum, t.LargestSeqNum = t.number, pebble.SeqNum(d.uint()), pebble.SeqNum(d.uint())
	for hasCustomFields && !d.failed {
		switch d.uint() {
		case customEnd:
			return t
		case customVirtual:
			t.file = d.uint()
		case customBlobReferences:
			t.referenceDepth = d.uint()
			for n := d.uint(); n > 0 && !d.failed; n-- {
				t.references = append(t.references, blobReference{id: d.uint(), valueBytes: d.uint()})
			}
		default:
			d.bytes()
		}
	}
	return t
}

// write turns the files in dir into a Pebble database by writing m and the marker files. No table may be virtual, and
// next must exceed every file number in use. Pebble's own API won't do: Ingest rejects tables with sequence numbers,
// and Excise leaves the removed bytes in the files.
func (m Manifest) write(fs vfs.FS, dir string, next uint64) error {
	var edit []byte
	add := func(numbers ...uint64) {
		for _, n := range numbers {
			edit = binary.AppendUvarint(edit, n)
		}
	}
	comparer, last := mvcc.NewComparer().Name, pebble.SeqNum(0)
	add(tagComparator, uint64(len(comparer)))
	edit = append(edit, comparer...)
	for _, t := range m.sortedTables() {
		add(tagNewFile4, t.level, t.number, t.size)
		for _, key := range []pebble.InternalKey{t.Smallest, t.Largest} {
			add(uint64(key.Size()))
			edit = binary.LittleEndian.AppendUint64(append(edit, key.UserKey...), uint64(key.Trailer))
		}
		add(uint64(t.SmallestSeqNum), uint64(t.LargestSeqNum))
		if len(t.references) > 0 {
			add(customBlobReferences, t.referenceDepth, uint64(len(t.references)))
			for _, r := range t.references {
				add(r.id, r.valueBytes)
			}
		}
		add(customEnd)
		last = max(last, t.LargestSeqNum)
	}
	for _, id := range slices.Sorted(maps.Keys(m.blobs)) {
		b := m.blobs[id]
		add(tagNewBlobFile, id, b.file, b.size, b.valueBytes, b.created)
	}
	add(tagNextFileNumber, next+1, tagLastSequence, uint64(last))

	name := manifestPrefix + fileName(next, "")
	f, err := fs.Create(fs.PathJoin(dir, name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w := record.NewWriter(f)
	_, err = w.WriteRecord(edit)
	return errors.Join(err, w.Close(), f.Close(),
		setMarker(fs, dir, "manifest", name), setMarker(fs, dir, "format-version", engineFormat.String()))
}

func setMarker(fs vfs.FS, dir, name, value string) error {
	m, _, err := atomicfs.LocateMarker(fs, dir, name)
	if err != nil {
		return err
	}
	return errors.Join(m.Move(value), m.Close())
}
