package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/internal/testkit/crashfs"
)

func smallEngine(fs vfs.FS) *Engine {
	return New(Options{FS: fs, CacheBytes: 1 << 20, FlushBytes: 1 << 20, Logger: slog.New(slog.DiscardHandler)})
}

// longKey returns a key that makes the manifest grow quickly.
func longKey(i int) []byte {
	return mvcc.AppendSuffix(mvcc.AppendPrefix(nil, fmt.Appendf(nil, "%020000d", i)), mvcc.Revision{Main: 2})
}

// crashAtMarkers calls found with the disks that a power loss may leave, at each operation from the creation or removal
// of a marker file up to the next sync.
func crashAtMarkers(disk *crashfs.FS, found func(crashfs.Image, crashfs.Op)) {
	moving := false
	disk.SetHook(func(op crashfs.Op) error {
		if moving {
			for _, image := range disk.Images(uint64(op.N), 6) {
				found(image, op)
			}
		}
		moving = strings.Contains(op.Name, "marker.") || moving && op.Kind != crashfs.Sync
		return nil
	})
}

// A power loss may keep any subset of a directory's unsynced changes. The database must survive that while it is
// created, when it replaces a full manifest, and when it starts a new manifest after it was opened.
func TestPowerLossWhileAMarkerMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type crash struct {
			crashfs.Image
			at      crashfs.Op
			flushed int
		}
		var crashes []crash
		disk, flushed, manifests := crashfs.New(), 0, map[string]bool{}
		crashAtMarkers(disk, func(image crashfs.Image, op crashfs.Op) {
			crashes = append(crashes, crash{image, op, flushed})
		})
		for range 2 {
			e := smallEngine(disk.Pebble())
			e.NoMerging = true
			must(t, e.WithDatabase("kv", FirstDB, func(d *Database) error {
				for range 8 {
					must(t, errors.Join(d.DB.Set(longKey(flushed), nil, pebble.NoSync), e.Flush(d)))
					synctest.Wait()
					flushed++
					desc, err := pebble.Peek(e.Path(FirstDB), e.FS)
					must(t, err)
					manifests[desc.ManifestFilename] = true
				}
				return nil
			}))
		}
		if len(manifests) < 3 {
			t.Errorf("the database had only %d manifests", len(manifests))
		}
		for _, c := range crashes {
			e := smallEngine(c.FS.Pebble())
			e.NoMerging = true
			err := e.WithDatabase("kv", FirstDB, func(d *Database) error {
				for i := range c.flushed {
					if _, ok, err := Get(d.DB, longKey(i)); !ok {
						return errors.Join(err, fmt.Errorf("key %d is lost", i))
					}
				}
				return nil
			})
			if err != nil {
				t.Errorf("crash (%s) before %v: %v", c.Name, c.at, err)
			}
		}
		crashfs.Report(t, len(crashes), "images", 50)
	})
}
