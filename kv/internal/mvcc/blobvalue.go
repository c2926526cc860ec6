package mvcc

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
)

// Value returns the stored value at the iterator's position. The value is valid until the iterator moves.
//
// Neighbouring keys often have their values in different blob files, so a scan returns to each block several times. In
// Pebble 2.1, an iterator holds the blocks of only five files, and a full cache evicts a new block at the next insertion
// unless the block has had a hit. The scan would then read and decompress each block twice. To prevent that, Value causes a
// cache hit: if the scan has moved to another blob file and missed the cache, Value fetches the value again.
// As a side effect, a scan that is larger than the cache evicts frequently used blocks.
func (r *Reader) Value(it *pebble.Iterator) ([]byte, error) {
	lazy := it.LazyValue().Fetcher
	if lazy == nil {
		return it.ValueAndErr()
	}
	fetcher, isBlob := lazy.Fetcher.(*blob.ValueFetcher)
	previous := r.blobFile
	if r.blobFile = uint64(lazy.BlobFileID); !isBlob || r.uncached || previous == 0 || previous == r.blobFile {
		return it.ValueAndErr()
	}
	// Allow a third fetch: the value's block and the blob file's index block can evict each other from the cache.
	for range 3 {
		before := missedBytes(it)
		if value, err := it.ValueAndErr(); err != nil || missedBytes(it) == before {
			return value, err
		}
		// Close releases the blocks that the fetcher holds. Pebble documents a closed fetcher as unusable, but in 2.1,
		// Close only resets it.
		if err := fetcher.Close(); err != nil {
			return nil, err
		}
	}
	r.uncached = true // the memtables leave no room for the block, so repeated fetches would only add reads
	return it.ValueAndErr()
}

// missedBytes returns the size of the blocks that an iterator has not found in the cache.
func missedBytes(it *pebble.Iterator) uint64 {
	stats := it.Stats().InternalStats
	return stats.BlockBytes - stats.BlockBytesInCache
}
