package servecmd

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster"
)

// A member that hangs is restarted, unless it waits for its disk.
func TestAliveness(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
		works := func(context.Context) error { return nil }
		stopped := func(context.Context) error { return muster.ErrStopped }
		var writes atomic.Int64
		disk := make(chan struct{})
		stalls := func() { writes.Add(1); <-disk }
		for name, tt := range map[string]struct {
			responds func(context.Context) error
			write    func()
			fails    bool
		}{
			"works":          {works, nil, false},
			"has stopped":    {stopped, nil, false},
			"hangs":          {hangs, func() {}, true},
			"waits for disk": {hangs, stalls, false},
		} {
			alive := aliveness(tt.responds, tt.write)
			for range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				err := alive(ctx)
				if (err != nil) != tt.fails || ctx.Err() != nil {
					t.Errorf("%s: %v, %v", name, err, ctx.Err())
				}
				cancel()
			}
		}
		if n := writes.Load(); n != 1 {
			t.Errorf("%d writes wait for a disk that has stalled", n)
		}
		close(disk)
	})
}
