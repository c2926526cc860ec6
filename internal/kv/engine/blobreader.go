package engine

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
)

// This file reads blob files without opening their database. A blob file has blocks of values, an index block with
// their offsets, and a footer; see Pebble's package sstable/blob.

const (
	blobSuffix    = ".blob"
	blobFooterLen = 38 // it begins with the checksum of its other bytes, and ends with blobMagic
)

var blobMagic = []byte("\xf0\x9f\xaa\xb3\xf0\x9f\xa6\x80")

func isBlobFile(name string) bool { return strings.HasSuffix(name, blobSuffix) }

// checkBlobFooter verifies the last blobFooterLen bytes of a blob file.
func checkBlobFooter(b []byte) error {
	if len(b) != blobFooterLen || !bytes.HasSuffix(b, blobMagic) || checksum(b[4:]) != binary.LittleEndian.Uint32(b) {
		return errors.New("the footer is invalid")
	}
	return nil
}

// openBlobFile opens a blob file. Closing r also closes f. Damage in the file does not stop the store.
func (e *Engine) openBlobFile(path string) (r *blob.FileReader, f blockFile, err error) {
	if f, err = e.openBlocks(path); err != nil {
		return nil, f, err
	}
	if r, err = blob.NewFileReader(context.Background(), f.file, blob.FileReaderOptions{}); err != nil {
		closeQuietly(f.file)
	}
	return r, f, readError(path, err)
}

// verifyBlobFile compares each block of a blob file with its checksum.
func (e *Engine) verifyBlobFile(path string, pace func(n int) error) error {
	r, f, err := e.openBlobFile(path)
	if err != nil {
		return err
	}
	defer closeQuietly(r)
	index, err := r.ReadIndexBlock(context.Background(), block.NoReadEnv, nil)
	if err != nil {
		return readError(path, err)
	}
	defer index.Release()
	const headerLen, offsetColumn = 4, 1
	d := colblk.DecodeBlock(index.BlockData(), headerLen)
	offsets := colblk.DecodeColumn(&d, offsetColumn, d.Rows()+1, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
	blocks := make([]block.Handle, d.Rows())
	for i := range blocks {
		blocks[i] = block.Handle{Offset: offsets.At(i), Length: offsets.At(i+1) - offsets.At(i) - block.TrailerLen}
	}
	return f.verify(blocks, pace)
}

// blobReader reads values from the blob files of a database that may be damaged. A value is valid until the next is
// read. Only one goroutine may use it.
type blobReader struct {
	e        *Engine
	dir      string
	manifest Manifest
	fetcher  blob.ValueFetcher
	buffers  block.BufferPool // without it, Pebble allocates memory for each block
}

// maxBlobBuffers is how many buffers a blobReader uses at once: an index block and a block of values for each of the
// five files that its fetcher keeps open, and one compressed block.
const maxBlobBuffers = 2*5 + 1

// newBlobReader returns a reader for the database in dir, which has the manifest m. The caller must close it.
func (e *Engine) newBlobReader(dir string, m Manifest) *blobReader {
	r := &blobReader{e: e, dir: dir, manifest: m}
	files := newBlobLookup(r, nil, blob.FileMapping.Lookup)
	r.buffers.Init(maxBlobBuffers)
	r.fetcher.Init(files, files, block.ReadEnv{BufferPool: &r.buffers})
	return r
}

// For returns what an iterator over the table t needs to read its values. For a table that the manifest doesn't list, t
// is the zero value, and all values in blob files are reported as damaged.
func (r *blobReader) For(t tableInfo) sstable.TableBlobContext {
	return sstable.TableBlobContext{ValueFetcher: &r.fetcher, References: newBlobLookup(r, t.references, blob.FileMapping.Lookup)}
}

// Close closes the blob files that are open.
func (r *blobReader) Close() error {
	defer r.buffers.Release()
	return r.fetcher.Close()
}

// ReadBlobs calls read with a fetcher for the blob files of c. Unlike an iterator's fetcher, it bypasses the cache and
// reuses its buffers, so it suits a caller that reads each block once. Only one goroutine may use it.
func (c *Checkpoint) ReadBlobs(read func(*blob.ValueFetcher) error) error {
	m, err := c.engine.ReadManifest(c.dir)
	if err != nil {
		return readError(c.dir, err)
	}
	r := c.engine.newBlobReader(c.dir, m)
	return cmp.Or(read(&r.fetcher), r.Close())
}

// blobLookup finds and opens the blob files that a table refers to. The type parameters stand for Pebble's types of IDs
// and file numbers, which its exported interfaces use, but which are internal.
type blobLookup[ID, Number ~uint64] struct {
	*blobReader
	references []blobReference
}

// newBlobLookup infers the type parameters from its last argument.
func newBlobLookup[ID, Number ~uint64](
	r *blobReader, references []blobReference, _ func(blob.FileMapping, ID) (Number, bool),
) blobLookup[ID, Number] {
	return blobLookup[ID, Number]{r, references}
}

// BlobFileIDByID implements sstable.BlobReferences. It returns 0 for an unknown reference.
func (l blobLookup[ID, _]) BlobFileIDByID(i blob.ReferenceID) ID {
	if uint64(i) >= uint64(len(l.references)) {
		return 0
	}
	return ID(l.references[i].id)
}

// IDByBlobFileID implements sstable.BlobReferences.
func (l blobLookup[ID, _]) IDByBlobFileID(id ID) (blob.ReferenceID, bool) {
	i := slices.IndexFunc(l.references, func(r blobReference) bool { return r.id == uint64(id) })
	return blob.ReferenceID(i), i >= 0
}

// Lookup implements blob.FileMapping.
func (l blobLookup[ID, Number]) Lookup(id ID) (Number, bool) {
	if b, ok := l.manifest.blobs[uint64(id)]; ok {
		return Number(b.file), true
	}
	return Number(id), true // its record in the manifest is lost; until a blob file is rewritten, its number is its ID
}

// GetValueReader implements blob.ReaderProvider.
func (l blobLookup[_, Number]) GetValueReader(_ context.Context, n Number) (blob.ValueReader, func(), error) {
	if n == 0 {
		return nil, nil, damageIn(l.dir, errors.New("the manifest lacks the list of a table's blob files"))
	}
	r, _, err := l.e.openBlobFile(l.e.FS.PathJoin(l.dir, fileName(uint64(n), blobSuffix)))
	if err != nil {
		return nil, nil, err
	}
	return r, func() { closeQuietly(r) }, nil
}

// checkBlobSizes returns an error unless all blob files of m are in dir and have their sizes. When Pebble opens a
// database, it checks that only for tables, and it panics when it later misses a blob file.
//
// The manifest has no checksum of a blob file. So another valid file of the same size passes this check and yields wrong
// values, which only the comparison with other members can detect.
func (e *Engine) checkBlobSizes(dir string, m Manifest) error {
	for _, b := range m.blobs {
		path := e.FS.PathJoin(dir, b.name())
		info, err := e.FS.Stat(path)
		if err == nil && uint64(info.Size()) != b.size {
			err = fmt.Errorf("it has %d bytes, want %d", info.Size(), b.size)
		}
		if err != nil {
			return readError(path, err)
		}
	}
	return nil
}
