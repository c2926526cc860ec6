package mvcc

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/blob"

	"github.com/musterhq/muster/internal/descriptors"
)

// ScanValues reads the values of one iterator that moves forward. The zero value is ready to use. The caller must close
// it before the iterator, and must not fetch values from the iterator in another way.
//
// Neighbouring keys often have their values in different blob files, so a scan returns to each block several times. In
// Pebble 2.1, an iterator holds the current blocks of only five files, and a full cache evicts a new block at once. The
// scan would read and decompress each block twice, and the second read would evict blocks that other clients use. So
// ScanValues gives each blob file a fetcher of its own, which holds that file's current block.
type ScanValues struct {
	unused   *blob.ValueFetcher            // a copy of the iterator's fetcher from before its first use
	fetchers map[uint64]*blob.ValueFetcher // by the ID of the blob file; nil until the iterator is known to be unused
}

// maxSharedValue is the size in bytes above which a value is the last of its block, so that holding the block is useless.
const maxSharedValue = 32 << 10

// openFetchers is the number of fetchers of all scans in the process. It is limited, because each holds an open file.
var openFetchers atomic.Int64

// Value returns the stored value at the iterator's position. The value is valid until the iterator moves.
func (s *ScanValues) Value(it *pebble.Iterator) ([]byte, error) {
	lazy := it.LazyValue()
	fetcher := s.fetcherFor(it, lazy.Fetcher)
	if fetcher == nil {
		return it.ValueAndErr()
	}
	value, _, err := fetcher.FetchHandle(context.Background(), lazy.ValueOrHandle, lazy.Fetcher.BlobFileID, uint32(lazy.Len()), nil)
	return value, err
}

// fetcherFor returns the fetcher for the blob file of a value, or nil if the iterator must fetch the value itself.
func (s *ScanValues) fetcherFor(it *pebble.Iterator, value *pebble.LazyFetcher) *blob.ValueFetcher {
	if value == nil {
		return nil
	}
	// Pebble doesn't export what is needed to initialize a fetcher, but a copy of an unused one is equivalent. A copy of
	// a used one would release the same blocks twice. The fetcher is unused while the iterator's count of fetched bytes
	// is 0. That count includes the values in a table's value blocks, so read it before any separated value is fetched.
	if s.fetchers == nil && it.Stats().InternalStats.SeparatedPointValue.ValueBytesFetched == 0 {
		s.fetchers = map[uint64]*blob.ValueFetcher{}
	}
	own, isBlob := value.Fetcher.(*blob.ValueFetcher)
	if !isBlob || s.fetchers == nil {
		return nil
	}
	if s.unused == nil {
		s.unused = new(*own)
	}
	if value.Attribute.ValueLen > maxSharedValue {
		return nil
	}
	file := uint64(value.BlobFileID)
	if s.fetchers[file] == nil && openFetchers.Load() < int64(descriptors.Process.Tables()) {
		openFetchers.Add(1)
		s.fetchers[file] = new(*s.unused)
	}
	return s.fetchers[file]
}

// Close releases the files and blocks that s holds. Afterwards s can be used with another iterator.
func (s *ScanValues) Close() (err error) {
	for _, f := range s.fetchers {
		err = cmp.Or(f.Close(), err)
		openFetchers.Add(-1)
	}
	*s = ScanValues{}
	return err
}
