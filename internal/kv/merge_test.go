package kv

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/engine"
)

// flushPuts puts a key n times, each time into a new table.
func (d *driver) flushPuts(n int, key, value string) {
	for range n {
		d.put(key, value)
		must(d, d.Prepare())
		synctest.Wait()
	}
}

// Work that is saved up makes reads slower meanwhile, and delays requests when it is done at last.
func TestMergesKeepUpWithWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.NewMem()
		disk.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: 1 << 40, TotalBytes: 1 << 40})
		d := openDriver(t, Options{FS: disk})
		for range 20 {
			d.flushPuts(1, "a", "")
			if _, settled := d.ImageBytes(); !settled || d.Stats().ReadAmp > 9 {
				t.Fatalf("%d tables overlap, settled: %v", d.Stats().ReadAmp, settled)
			}
		}
	})
}

func TestTablesOfAscendingKeysDoNotOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n, size = 12, 100 << 10
		d, value, rnd := openDriver(t, Options{FS: vfs.NewMem()}), make([]byte, size), newRand(1)
		for i := range value {
			value[i] = byte(rnd.Uint32())
		}
		d.put("a", largeText)
		time.Sleep(time.Second) // the index is built
		for i := range n {
			d.flushPuts(1, string(numberedKey(i)), string(value))
		}
		levels, err := d.engine().Live().DB.SSTables()
		must(t, err)
		for _, table := range slices.Concat(levels...) {
			if table.Size > size && bytes.Compare(table.Largest.UserKey, engine.StateKey) >= 0 {
				t.Errorf("a table with values ends at %q", table.Largest.UserKey)
			}
		}
	})
}
