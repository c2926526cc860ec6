package engine

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/testkit/crashfs"
)

// The tests in this file run Pebble without the store's workarounds, and check what docs/internals/pebble.md assumes.
// If one fails with a new version of Pebble, its message says which code must change or can go.

// plainOptions returns options for a database with blob files, directly on fs.
func plainOptions(fs vfs.FS) *pebble.Options {
	o := &pebble.Options{
		FS:                 fs,
		DisableWAL:         true,
		FormatMajorVersion: engineFormat,
		Logger:             engineLog{smallEngine(fs)},
		EventListener:      &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	}
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: SeparatedValue, MaxBlobReferenceDepth: 10}
	}
	return o
}

// createPlain creates and closes the database "db", with the key "k" in a table and its value in a blob file.
func createPlain(t *testing.T, disk *crashfs.FS) {
	db, err := pebble.Open("db", plainOptions(disk.Pebble()))
	must(t, err)
	must(t, db.Set([]byte("k"), make([]byte, SeparatedValue), pebble.NoSync))
	must(t, db.Flush())
	must(t, db.Close())
}

// openPlain opens the database of createPlain until the test ends.
func openPlain(t *testing.T, disk *crashfs.FS) (*pebble.DB, error) {
	db, err := pebble.Open("db", plainOptions(disk.Pebble()))
	if err == nil {
		t.Cleanup(func() { closeQuietly(db) })
	}
	return db, err
}

// plainFile returns the path of the first file of createPlain whose name contains part, or "".
func plainFile(t *testing.T, disk *crashfs.FS, part string) string {
	names, err := disk.List("db")
	must(t, err)
	for _, name := range names {
		if strings.Contains(name, part) {
			return "db/" + name
		}
	}
	return ""
}

func TestPebbleMovesAMarkerWithOneSync(t *testing.T) {
	disk := crashfs.New()
	createPlain(t, disk)
	var steps []string
	disk.SetHook(func(op crashfs.Op) error {
		changesName := op.Kind == crashfs.Create || op.Kind == crashfs.Remove
		if name := strings.TrimRight(op.Name, "0123456789"); name == "db" || changesName && strings.HasSuffix(name, manifestPrefix) {
			name, _, _ = strings.Cut(name, ".0")
			steps = append(steps, fmt.Sprint(op.Kind, " ", name))
		}
		return nil
	})
	createPlain(t, disk) // the first flush after Open starts a new manifest
	got := strings.Join(steps, ", ")
	if !strings.Contains(got, "create db/MANIFEST-, create db/marker.manifest, remove db/marker.manifest, sync db") {
		t.Errorf("Pebble's steps are now: %s. If it syncs after each creation, engineFS.syncBeforeMarker can go.", got)
	}
}

// categoryFS records the write categories of tables and blob files.
type categoryFS struct {
	vfs.FS
	seen *sync.Map
}

func (fs categoryFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if hasBlocks(name) {
		fs.seen.Store(string(c), true)
	}
	return fs.FS.Create(name, c)
}

func TestPebbleNamesTheJobThatCreatesAFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen sync.Map
		writeRandomly(t, categoryFS{vfs.NewMem(), &seen}, 40, 2, func(*Engine, *Database) { synctest.Wait() })
		var got []string
		for c := range seen.Range {
			got = append(got, c.(string))
		}
		slices.Sort(got)
		if want := []string{"pebble-blob-file-rewrite", "pebble-compaction", "pebble-memtable-flush"}; !slices.Equal(got, want) {
			t.Errorf("Pebble's write categories are %q, but engineFS.Create expects %q", got, want)
		}
	})
}

func TestPebbleOmitsOldBlobFilesFromItsMetrics(t *testing.T) {
	disk := crashfs.New()
	createPlain(t, disk)
	db, err := openPlain(t, disk)
	must(t, err)
	if b := db.Metrics().BlobFiles; b.LiveCount != 1 || b.Local.LiveCount != 0 {
		t.Errorf("Pebble counts %d blob files, and %d local ones. If both are 1, the correction in Database.Metrics can go.",
			b.LiveCount, b.Local.LiveCount)
	}
}

func TestPebbleOverlooksAMissingBlobFile(t *testing.T) {
	disk := crashfs.New()
	createPlain(t, disk)
	must(t, disk.Remove(plainFile(t, disk, blobSuffix)))
	if _, err := openPlain(t, disk); err != nil {
		t.Errorf("Pebble reports %q. If it also checks the sizes, Engine.checkBlobSizes can go.", err)
	}
}

func TestPebbleDeletesTheTablesIfAMarkerIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := crashfs.New()
		createPlain(t, disk)
		must(t, disk.Remove(plainFile(t, disk, "marker.manifest.")))
		_, err := openPlain(t, disk)
		if synctest.Wait(); err != nil || plainFile(t, disk, tableSuffix) != "" {
			t.Errorf("Pebble keeps the table, and returns %v. Engine.verifyBeforeOpen may no longer need to check the marker.", err)
		}
	})
}

func TestPebblePanicsAtADamagedBlobFooter(t *testing.T) {
	disk := crashfs.New()
	createPlain(t, disk)
	path := plainFile(t, disk, blobSuffix)
	b, err := disk.ReadFile(path)
	must(t, err)
	b[len(b)-1] ^= 1
	must(t, disk.WriteFile(path, b))
	db, err := openPlain(t, disk)
	must(t, err)
	it, err := db.NewIter(nil)
	must(t, err)
	defer closeQuietly(it)
	defer func() {
		if recover() == nil {
			t.Errorf("Pebble returns %v. checkedFile need no longer verify the footer of a blob file.", err)
		}
	}()
	it.First()
	_, err = it.ValueAndErr()
}

func TestPebbleKeepsAtLeast64TablesOpen(t *testing.T) {
	if n := pebble.FileCacheSize(8); n != 64 {
		t.Errorf("with MaxOpenFiles = 8, Pebble keeps %d tables open. If that is at most 8, openPebble can use the option.", n)
	}
}

func TestPebbleAnnouncesAMergeBeforeItReadsThePolicyForValues(t *testing.T) {
	disk := crashfs.New()
	createPlain(t, disk)
	var begun atomic.Bool
	o := plainOptions(disk.Pebble())
	policy := o.Experimental.ValueSeparationPolicy
	o.DisableAutomaticCompactions = true
	o.EventListener.CompactionBegin = func(pebble.CompactionInfo) { begun.Store(true) }
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		p := policy()
		p.Enabled = !begun.Load() // a merge without separation leaves no value in a blob file
		return p
	}
	db, err := pebble.Open("db", o)
	must(t, err)
	defer closeQuietly(db)
	must(t, db.Set([]byte("k"), make([]byte, SeparatedValue), pebble.NoSync))
	must(t, db.Flush()) // the new table overlaps the first, so that the merge has to rewrite them
	must(t, db.Compact(t.Context(), []byte("a"), []byte("z"), false))
	if db.Metrics().BlobFiles.LiveCount != 0 {
		t.Error("the merge has used the policy from before its event, so Engine.separation can't rely on intoLastLevel")
	}
}
