package mvcc

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Reader.Value reuses a closed blob.ValueFetcher. This test fails if a new version of Pebble breaks that.
func TestAScanOfManyBlobFilesReadsEachBlockOnce(t *testing.T) {
	const files, keys = 10, 8000
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	valueOf := func(key []byte) []byte { return bytes.Repeat(key, 250) }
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
	for file := range files {
		for i := file; i < keys; i += files {
			key := fmt.Appendf(nil, "%04d", i)
			check(db.Set(key, valueOf(key), pebble.NoSync))
		}
		check(db.Flush())
	}
	check(db.Close())

	scan := func(cacheBytes int64) (missed uint64) {
		o.CacheSize, o.ReadOnly = cacheBytes, true
		db, err := pebble.Open("db", o)
		check(err)
		var r Reader
		check(VisitEntries(db, nil, nil, func(it *pebble.Iterator) (bool, error) {
			value, err := r.Value(it)
			if !bytes.Equal(value, valueOf(it.Key())) {
				t.Fatalf("key %s has a wrong value (%v)", it.Key(), err)
			}
			missed = missedBytes(it)
			return it.Next(), err
		}))
		check(db.Close())
		return missed
	}
	if all, got := scan(64<<20), scan(2<<20); all == 0 || got > all*11/10 {
		t.Errorf("with a small cache, the scan has read %d bytes of %d", got, all)
	}
}
