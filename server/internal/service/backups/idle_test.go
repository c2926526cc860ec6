package backups_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service/backups"
)

// withIdleBucket runs a test with a cluster that has the default settings, and has begun to leave out empty files.
func withIdleBucket(t *testing.T, test func(c *cluster, b *bucket, series string)) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		b, s := c.useBucket()
		s.MaxLoss = ""
		series := c.set(s).Series
		c.await("an idle cluster", func(st backups.Status) bool { return !st.IdleUntil.IsZero() })
		test(c, b, series)
	})
}

func (c *cluster) statusAfter(d time.Duration) backups.Status {
	c.t.Helper()
	time.Sleep(d)
	st, err := c.client().Status(c.context())
	c.check(err)
	return st
}

func (c *cluster) wantRestorable(series string, at time.Time) {
	c.t.Helper()
	t, s := c.series(c.dir, series)
	_, err := archive.Predict(c.context(), t, s, archive.Moment{Time: at}, archive.ReadOptions{})
	c.check(err)
}

func TestIdleClusterWritesFewFilesToABucket(t *testing.T) {
	depth.NoRace(t)
	withIdleBucket(t, func(c *cluster, b *bucket, series string) {
		var files atomic.Int32
		b.setFault(func(ctx context.Context, kind, name string) error {
			if kind == "put" && strings.HasSuffix(name, ".changes") {
				files.Add(1)
			} else if kind == "delete" && strings.HasSuffix(name, ".changes") {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		for range 20 {
			st := c.statusAfter(13 * time.Second)
			if !st.OK || min(time.Since(st.IdleUntil), time.Since(st.Shipped.Time)) > 6*time.Second {
				c.t.Fatalf("the status is %+v", st)
			}
			c.wantRestorable(series, st.Shipped.Time)
		}
		if n := files.Load(); n != 2 {
			c.t.Errorf("%d empty files were written in 260 s, want 2", n)
		}
		if revision := c.put("a", ""); c.statusAfter(6*time.Second).Shipped.Revision != revision {
			c.t.Error("the first change after the quiet time is late")
		}
	})
}

func TestIdleClusterNoticesADeadBucket(t *testing.T) {
	for name, fault := range map[string]func(context.Context, string, string) error{
		"down": func(context.Context, string, string) error { return errors.New("connection refused") },
		"hung": func(ctx context.Context, _, _ string) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			withIdleBucket(t, func(c *cluster, b *bucket, _ string) {
				if b.setFault(fault); c.statusAfter(35 * time.Second).OK {
					c.t.Error("the status is still OK")
				}
				b.setFault(nil)
			})
		})
	}
}

func TestIdleClusterWritesAFileOnRequest(t *testing.T) {
	for name, request := range map[string]func(*cluster){
		"stop": func(c *cluster) { c.check(c.running().Stop(c.context())) },
		"now":  func(c *cluster) { c.now() },
		"ship": func(c *cluster) { c.check(c.client().Ship(c.context())) },
		"off": func(c *cluster) {
			_, err := c.client().Off(c.context())
			c.check(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withIdleBucket(t, func(c *cluster, _ *bucket, series string) {
				asked := time.Now()
				request(c)
				if _, s := c.series(c.dir, series); s.Changes[len(s.Changes)-1].Time.Before(asked) {
					c.t.Errorf("no file is from %v or later: %+v", asked, s.Changes)
				}
			})
		})
	}
}
