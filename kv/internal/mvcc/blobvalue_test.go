package mvcc

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// interleavedBlobs describes a database in which neighbouring keys have their values in different blob files.
type interleavedBlobs struct {
	files, keys, valueBytes int
	cacheBytes              int64
	memTableBytes           int // the part of the cache that is not available for blocks
}

// scan creates the database, reads all its values with read, and returns the bytes that were not found in the cache.
func (b interleavedBlobs) scan(t *testing.T, read func(*pebble.Iterator) ([]byte, error)) (missed uint64) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	valueOf := func(key []byte) []byte { return bytes.Repeat(key, b.valueBytes/len(key)) }
	o := &pebble.Options{
		FS:                          vfs.NewMem(),
		FormatMajorVersion:          pebble.FormatValueSeparation,
		DisableAutomaticCompactions: true,
		L0StopWritesThreshold:       100,
	}
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 100, MaxBlobReferenceDepth: 100}
	}
	db, err := pebble.Open("db", o)
	check(err)
	for file := range b.files {
		for i := file; i < b.keys; i += b.files {
			key := fmt.Appendf(nil, "%04d", i)
			check(db.Set(key, valueOf(key), pebble.NoSync))
		}
		check(db.Flush())
	}
	check(db.Close())

	o.Cache, o.ReadOnly = pebble.NewCache(b.cacheBytes), true
	defer o.Cache.Unref()
	defer o.Cache.Reserve(b.memTableBytes)()
	db, err = pebble.Open("db", o)
	check(err)
	check(VisitEntries(db, nil, nil, func(it *pebble.Iterator) (bool, error) {
		value, err := read(it)
		if !bytes.Equal(value, valueOf(it.Key())) {
			t.Fatalf("key %s has a wrong value (%v)", it.Key(), err)
		}
		missed = missedBytes(it)
		return it.Next(), err
	}))
	check(db.Close())
	return missed
}

// Reader.Value reuses a closed blob.ValueFetcher. This test fails if a new version of Pebble breaks that.
func TestAScanOfManyBlobFilesReadsEachBlockOnce(t *testing.T) {
	depth.NoRace(t)
	scan := func(cacheBytes int64) uint64 {
		return interleavedBlobs{files: 10, keys: 8000, valueBytes: 1000, cacheBytes: cacheBytes}.scan(t, new(Reader).Value)
	}
	if all, got := scan(64<<20), scan(2<<20); all == 0 || got > all*11/10 {
		t.Errorf("with a small cache, the scan has read %d bytes of %d", got, all)
	}
}

func TestAScanDoesNotRepeatReadsIfTheCacheRefusesBlocks(t *testing.T) {
	depth.NoRace(t)
	for name, b := range map[string]interleavedBlobs{
		"memtables take the cache":  {files: 3, keys: 3000, valueBytes: 1000, cacheBytes: 16 << 20, memTableBytes: 16 << 20},
		"values larger than shards": {files: 3, keys: 24, valueBytes: 1 << 20, cacheBytes: 19 << 20, memTableBytes: 16 << 20},
	} {
		if plain, got := b.scan(t, (*pebble.Iterator).ValueAndErr), b.scan(t, new(Reader).Value); got > plain*5/4 {
			t.Errorf("%s: Value has read %d bytes, and Pebble alone %d", name, got, plain)
		}
	}
}
