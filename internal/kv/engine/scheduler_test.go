package engine

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// lateScheduler is a scheduler that the test starts.
type lateScheduler struct{ *scheduler }

func (lateScheduler) Register(int, pebble.DBForCompaction) {}

// panicCounter counts the calls of Schedule that don't return.
type panicCounter struct {
	*pebble.DB
	panics int
}

func (c *panicCounter) Schedule(h pebble.CompactionGrantHandle) bool {
	c.panics++
	started := c.DB.Schedule(h)
	c.panics--
	return started
}

// A client may cancel a defragmentation after Pebble has picked its merge, and before the scheduler starts it.
func TestMergesGoOnAfterACanceledOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &Database{}
		d.scheduler = newScheduler(d)
		o := &pebble.Options{FS: vfs.NewMem(), DisableAutomaticCompactions: true}
		o.Logger = engineLog{New(Options{Logger: slog.New(slog.DiscardHandler)})}
		o.Experimental.CompactionScheduler = lateScheduler{d.scheduler}
		db, err := pebble.Open("", o)
		must(t, err)
		defer db.Close()
		for range 2 {
			must(t, errors.Join(db.Set([]byte("a"), nil, nil), db.Flush()))
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		err = db.Compact(ctx, []byte{0}, []byte{0xff}, true)
		counter := &panicCounter{DB: db}
		go d.scheduler.run(counter)
		if synctest.Wait(); !errors.Is(err, context.Canceled) || counter.panics != 1 {
			t.Errorf("got %v and %d panics of Pebble, want a cancellation and one panic", err, counter.panics)
		}
		must(t, db.Compact(t.Context(), []byte{0}, []byte{0xff}, true))
		if n := db.Metrics().ReadAmp(); n != 1 {
			t.Errorf("%d tables overlap", n)
		}
	})
}
