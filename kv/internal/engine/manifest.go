package engine

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/record"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/musterhq/muster/kv/internal/mvcc"
)

// These tags identify the fields of a record in Pebble's manifest. RocksDB uses the same numbers.
const (
	tagComparator     = 1
	tagNextFileNumber = 3
	tagLastSequence   = 4
	tagNewFile2       = 100
)

// writeManifest turns the SSTables in dir into a Pebble database by writing a manifest and marker files. The next
// argument must exceed every file number in use. Pebble's own API won't do: Ingest rejects tables with sequence
// numbers, and Excise leaves the removed bytes in the files.
func writeManifest(fs vfs.FS, dir string, tables []*copiedTable, next uint64) error {
	var edit []byte
	add := func(numbers ...uint64) {
		for _, n := range numbers {
			edit = binary.AppendUvarint(edit, n)
		}
	}
	comparer, last := mvcc.NewComparer().Name, pebble.SeqNum(0)
	add(tagComparator, uint64(len(comparer)))
	edit = append(edit, comparer...)
	for _, t := range tables {
		add(tagNewFile2, uint64(t.level), t.number, t.Size)
		for _, key := range []pebble.InternalKey{t.Smallest, t.Largest} {
			add(uint64(key.Size()))
			edit = binary.LittleEndian.AppendUint64(append(edit, key.UserKey...), uint64(key.Trailer))
		}
		add(uint64(t.SmallestSeqNum), uint64(t.LargestSeqNum))
		last = max(last, t.LargestSeqNum)
	}
	add(tagNextFileNumber, next+1, tagLastSequence, uint64(last))

	name := fmt.Sprintf("MANIFEST-%06d", next)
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
