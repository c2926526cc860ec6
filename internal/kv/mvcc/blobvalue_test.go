package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/testkit/depth"
)

const (
	interleavedFiles = 20
	interleavedKeys  = 8000
)

func interleavedKey(i int, main int64) []byte {
	return AppendSuffix(AppendPrefix(nil, fmt.Appendf(nil, "%04d", i)), Revision{Main: main})
}

// interleavedValue returns a value that goes to a blob file only at revision 1.
func interleavedValue(key []byte) []byte {
	if at, _ := revisionOf(key); at.Main > 1 {
		return key
	}
	return bytes.Repeat(key, 1000/len(key))
}

// openInterleaved returns a database in which neighbouring keys have their values in different blob files.
func openInterleaved(t *testing.T, cacheBytes int64) *pebble.DB {
	depth.NoRace(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	o := &pebble.Options{
		FS:                          vfs.NewMem(),
		Comparer:                    NewComparer(),
		FormatMajorVersion:          pebble.FormatValueSeparation,
		DisableAutomaticCompactions: true,
		L0StopWritesThreshold:       100,
	}
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 100, MaxBlobReferenceDepth: 100}
	}
	db, err := pebble.Open("db", o)
	check(err)
	for main := range int64(2) { // the table stores the older version apart from its key
		key := interleavedKey(0, main+2)
		check(db.Set(key, interleavedValue(key), pebble.NoSync))
	}
	for file := range interleavedFiles {
		for i := file; i < interleavedKeys; i += interleavedFiles {
			key := interleavedKey(i, 1)
			check(db.Set(key, interleavedValue(key), pebble.NoSync))
		}
		check(db.Flush())
	}
	check(db.Close())

	o.Cache, o.ReadOnly = pebble.NewCache(cacheBytes), true
	defer o.Cache.Unref()
	db, err = pebble.Open("db", o)
	check(err)
	t.Cleanup(func() { check(db.Close()) }) // fails if a fetcher is still open
	return db
}

// scanInterleaved checks the values of the keys below upper. It returns the bytes of the blocks that it has requested
// from the cache, and of those that it has missed there.
func scanInterleaved(t *testing.T, db *pebble.DB, upper []byte, first func(*pebble.Iterator)) (requested, missed uint64) {
	it, err := db.NewIter(&pebble.IterOptions{UpperBound: upper})
	if err != nil {
		t.Fatal(err)
	}
	var values ScanValues
	if it.First(); first != nil {
		first(it)
	}
	for ; it.Valid(); it.Next() {
		if value, err := values.Value(it); !bytes.Equal(value, interleavedValue(it.Key())) {
			t.Errorf("key %s has a wrong value (%v)", it.Key(), err)
			break
		}
	}
	stats := it.Stats().InternalStats
	if err := errors.Join(values.Close(), it.Close()); err != nil || openFetchers.Load() != 0 {
		t.Fatalf("%d fetchers are open; error: %v", openFetchers.Load(), err)
	}
	return stats.BlockBytes, stats.BlockBytes - stats.BlockBytesInCache
}

// ScanValues copies Pebble's blob.ValueFetcher. This test fails if a new version of Pebble breaks that.
func TestAScanOfManyBlobFilesReadsEachBlockOnce(t *testing.T) {
	_, all := scanInterleaved(t, openInterleaved(t, 64<<20), nil, nil)
	if requested, _ := scanInterleaved(t, openInterleaved(t, 1), nil, nil); all == 0 || requested > all*11/10 {
		t.Errorf("without a cache, the scan has read %d bytes of %d", requested, all)
	}
}

func TestAScanLeavesFrequentlyUsedBlocksInTheCache(t *testing.T) {
	db, hotEnd := openInterleaved(t, 4<<20), interleavedKey(400, 1)
	_, all := scanInterleaved(t, db, hotEnd, nil)
	scanInterleaved(t, db, hotEnd, nil)
	scanInterleaved(t, db, nil, nil)
	if _, missed := scanInterleaved(t, db, hotEnd, nil); missed > all/10 {
		t.Errorf("the scan has evicted %d bytes of %d", missed, all)
	}
}

// The copy of a used fetcher would release its blocks twice. This test fails if Pebble's statistics hide the use.
func TestScanValuesDoesNotCopyAUsedFetcher(t *testing.T) {
	scanInterleaved(t, openInterleaved(t, 1), interleavedKey(400, 1), func(it *pebble.Iterator) {
		var values ScanValues
		if it.SeekGE(interleavedKey(1, 1)); it.Value() == nil || values.fetcherFor(it, it.LazyValue().Fetcher) != nil {
			t.Fatal("the fetcher was copied")
		}
	})
}
