package kv

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/blob"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/wait"
)

// The checksum covers the key versions in key order, in which consecutive values come from up to hundreds of blob
// files. Fetching them in that order would get slower as the store grows. A large store is hashed from a checkpoint.
// There, hashVersions collects many versions, checksums each of them in file order, and then combines the results in
// key order.

// hashVersions adds to h the key versions that can be read at revision rev or before. r is a view of d. The scan is
// throttled only if ctx comes from [wait.AllowPauses].
func hashVersions(ctx context.Context, h *checksum, d *engine.Database, r pebble.Reader, rev, compacted int64) error {
	versions, pace := newVersionHash(h, rev, compacted), d.PaceScan(wait.PausesAllowed(ctx))
	var err error
	if c, ok := r.(*engine.Checkpoint); ok {
		err = c.ReadBlobs(func(blobs *blob.ValueFetcher) error {
			b := hashBatch{versionHash: versions, pace: pace, blobs: blobs, unfetched: map[uint64][]unfetchedValue{}}
			lower, upper := mvcc.VersionBounds()
			return walkVersions(ctx, r, lower, upper, rev, compacted, func() error { return b.finish(ctx) }, b.visit)
		})
	} else {
		err = scanVersions(ctx, r, rev, compacted, func(c mvcc.Change, isReadable bool) error {
			if isReadable {
				pace(versions.addVersion(h, &c))
			}
			return nil
		})
	}
	if err != nil {
		return fmt.Errorf("hash of revision %d: %w", rev, err)
	}
	return nil
}

// versionHash computes the checksum of [Store.HashKV].
type versionHash struct {
	*checksum
	head []byte // reused buffer
}

func newVersionHash(h *checksum, rev, compacted int64) *versionHash {
	hashInts(h, rev, compacted)
	return &versionHash{checksum: h}
}

// addVersion adds the key version c to the checksum to, and returns the number of bytes added.
func (h *versionHash) addVersion(to *checksum, c *mvcc.Change) int {
	h.head = h.head[:0]
	for _, i := range [...]int64{int64(len(c.Key)), c.Main, int64(c.Sub), c.Create, c.Version, c.Lease, int64(len(c.Value))} {
		h.head = binary.LittleEndian.AppendUint64(h.head, uint64(i))
	}
	h.head = append(h.head, c.Key...)
	to.add(h.head)
	to.add(c.Value)
	return len(h.head) + len(c.Value)
}

// hashBatch holds the key versions of one iterator that are not part of the checksum yet.
type hashBatch struct {
	*versionHash
	pace      func(n int)
	blobs     *blob.ValueFetcher
	reader    mvcc.Reader                 // used to decode versions
	parts     []checksumPart              // one for each version, in the order of the keys
	unfetched map[uint64][]unfetchedValue // by the ID of the blob file, whose values are in the order of the keys
	keys      []byte                      // the keys of the unfetched values, concatenated
}

// checksumPart is the checksum of some bytes, in a form that can be appended to another checksum.
type checksumPart struct {
	sum uint32
	len int
}

// unfetchedValue is a key version whose value is in a blob file.
type unfetchedValue struct {
	handle   blob.Handle
	at       mvcc.Revision
	from, to int32 // bounds of its key in hashBatch.keys
	part     int32 // index in hashBatch.parts
}

// visit adds the key version at the iterator's position to the batch; see walkVersions.
func (b *hashBatch) visit(it *pebble.Iterator, isReadable bool) (n int, err error) {
	if !isReadable {
		return 0, nil
	}
	if lazy := it.LazyValue(); lazy.Fetcher != nil && lazy.Fetcher.BlobFileID != 0 {
		key, at, err := b.reader.DecodeKey(it)
		file, place := lazy.Fetcher.BlobFileID, blob.DecodeHandleSuffix(lazy.ValueOrHandle)
		b.unfetched[uint64(file)] = append(b.unfetched[uint64(file)], unfetchedValue{
			handle: blob.Handle{BlobFileID: file, ValueLen: uint32(lazy.Len()), BlockID: place.BlockID, ValueID: place.ValueID},
			at:     at,
			from:   int32(len(b.keys)),
			to:     int32(len(b.keys) + len(key)),
			part:   int32(len(b.parts)),
		})
		b.parts, b.keys = append(b.parts, checksumPart{}), append(b.keys, key...)
		b.pace(len(key))
		const unfetchedBytes = 64 // memory for one unfetched value
		return unfetchedBytes, err
	}
	c, err := b.reader.Decode(it)
	switch {
	case err != nil:
		return 0, err
	case len(b.parts) == 0:
		b.addVersion(b.checksum, &c)
	default:
		b.parts = append(b.parts, b.partOf(&c))
	}
	b.pace(len(c.Key) + len(c.Value))
	return len(c.Value), nil
}

// finish fetches the missing values, adds all versions to the checksum, and empties the batch.
func (b *hashBatch) finish(ctx context.Context) error {
	for _, file := range slices.Sorted(maps.Keys(b.unfetched)) {
		for _, v := range b.unfetched[file] {
			c := mvcc.Change{Key: b.keys[v.from:v.to], Revision: v.at}
			stored, _, err := b.blobs.Fetch(ctx, v.handle.BlobFileID, v.handle.BlockID, v.handle.ValueID)
			if err == nil && len(stored) != int(v.handle.ValueLen) {
				err = fmt.Errorf("damaged store: the value of key %q has %d bytes, want %d", c.Key, len(stored), v.handle.ValueLen)
			}
			if err = cmp.Or(err, ctx.Err(), c.SetStored(stored)); err != nil {
				return err
			}
			b.parts[v.part] = b.partOf(&c)
			b.pace(len(stored))
		}
	}
	for _, p := range b.parts {
		b.addPart(p)
		b.pace(p.len / 16) // checksumming zeros is much faster than reading values
	}
	clear(b.unfetched)
	b.parts, b.keys = b.parts[:0], b.keys[:0]
	return nil
}

// partOf returns the checksum of one key version. It omits the inversions with which a CRC-32C begins and ends.
func (b *hashBatch) partOf(c *mvcc.Change) checksumPart {
	h := checksum{math.MaxUint32}
	n := b.addVersion(&h, c)
	return checksumPart{^h.sum, n}
}

var zeros [4 << 10]byte

// addPart has the same effect as adding the bytes from which p was computed. A CRC is linear, so the result is the XOR
// of p.sum and the checksum after adding as many zeros.
func (h *checksum) addPart(p checksumPart) {
	for n := p.len; n > 0; n -= len(zeros) {
		h.add(zeros[:min(n, len(zeros))])
	}
	h.sum ^= p.sum
}
