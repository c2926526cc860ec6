package kv

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/musterhq/muster/internal/testkit/bubble"
)

// No command is applied while a put waits for a flush, or during Checkpoint. On a slow disk, such a pause makes the
// commands behind it time out.
func TestSlowSyncsDoNotHoldUpABurst(t *testing.T) {
	const syncTime = 100 * time.Millisecond
	bubble.Run(t, func(t *testing.T) {
		disk := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData {
				time.Sleep(syncTime)
			}
			return nil
		}))
		d := openDriver(t, Options{FS: disk}, func(s *Store) { s.engine().NoMerging = true })
		must(t, disk.MkdirAll("snapshot", 0o755))
		d.put("first", "1")

		prepared := make(chan error)
		go func() { prepared <- d.Prepare() }()
		time.Sleep(syncTime / 2)
		began := time.Now()
		for i := range 80 {
			d.put(fmt.Sprint("large/", i), strings.Repeat("x", 600_000))
		}
		if took := time.Since(began); took >= syncTime {
			t.Errorf("the burst has taken %v", took)
		}
		must(t, <-prepared)

		began = time.Now()
		must(t, d.Checkpoint("snapshot"))
		if took := time.Since(began); took > 3*syncTime { // a flush of one table
			t.Errorf("Checkpoint has taken %v", took)
		}
	})
}
