package backups_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// bucket is a cluster's directory, which its members take for a bucket. It counts requests, and can fail them.
type bucket struct {
	target.Target
	mu     sync.Mutex
	counts map[string]int // of requests by their kind, and of the "bytes" of the files that were opened
	fault  func(ctx context.Context, kind, name string) error
	dir    string
}

// useBucket returns a bucket, and settings for it.
func (c *cluster) useBucket() (*bucket, backups.Settings) {
	t, err := target.Open(c.context(), target.Config{Location: c.dir}, target.Options{Create: true})
	c.check(err)
	b, s := &bucket{Target: t, counts: map[string]int{}, dir: c.dir}, c.settings()
	s.Location = "s3://bucket/" + archive.NewWriter()
	backups.Buckets.Store(s.Location, b)
	return b, s
}

func (b *bucket) setFault(fault func(ctx context.Context, kind, name string) error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fault = fault
}

// takeCounts returns the counts since its last call.
func (b *bucket) takeCounts() (counts map[string]int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	counts, b.counts = b.counts, map[string]int{}
	return counts
}

func (b *bucket) request(ctx context.Context, kind, name string) error {
	b.mu.Lock()
	b.counts[kind]++
	if info, err := os.Stat(filepath.Join(b.dir, name)); err == nil && kind == "get" {
		b.counts["bytes"] += int(info.Size())
	}
	fault := b.fault
	b.mu.Unlock()
	if fault == nil {
		return nil
	}
	return fault(ctx, kind, name)
}

func (*bucket) Close() {}

func (b *bucket) Put(ctx context.Context, name string, r io.Reader, size int64) error {
	if err := b.request(ctx, "put", name); err != nil {
		return err
	}
	return b.Target.Put(ctx, name, r, size)
}

func (b *bucket) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if err := b.request(ctx, "get", name); err != nil {
		return nil, err
	}
	return b.Target.Open(ctx, name, offset)
}

func (b *bucket) Delete(ctx context.Context, name string) error {
	if err := b.request(ctx, "delete", name); err != nil {
		return err
	}
	return b.Target.Delete(ctx, name)
}

func (b *bucket) List(ctx context.Context, folder string) ([]target.File, error) {
	if err := b.request(ctx, "list", folder); err != nil {
		return nil, err
	}
	return b.Target.List(ctx, folder)
}

func (b *bucket) ReadDir(ctx context.Context, folder, after string, limit int) (target.Page, error) {
	if err := b.request(ctx, "list", folder); err != nil {
		return target.Page{}, err
	}
	return b.Target.ReadDir(ctx, folder, after, limit)
}

func (c *cluster) exists(name string) bool {
	_, err := os.Stat(filepath.Join(c.dir, name))
	return err == nil
}

func (c *cluster) awaitDeleted(name string) {
	c.t.Helper()
	eventually.True(c.t, name+" is deleted", func() bool { return !c.exists(name) })
}

// awaitListing waits until the listing fulfills a condition.
func (c *cluster) awaitListing(what string, ok func(backups.Listing) bool) (l backups.Listing) {
	c.t.Helper()
	eventually.NoError(c.t, "the listing shows "+what, func() (err error) {
		if l, err = c.client().List(c.context(), patience); err == nil && !ok(l) {
			err = fmt.Errorf("the listing is %+v", l)
		}
		return err
	})
	return l
}

// takeFulls takes n full backups, with changes and two seconds between them, and returns their names.
func (c *cluster) takeFulls(n int) (names []string) {
	c.t.Helper()
	for range n {
		c.awaitShipped(c.put("a", ""))
		c.awaitShipped(c.put("b", ""))
		time.Sleep(2 * time.Second)
		if job := c.now(); job.Error != "" {
			c.t.Fatal(job.Error)
		}
		names = append(names, c.await("anything", func(backups.Status) bool { return true }).LastFull.Name)
	}
	return names
}

func TestExpiredFilesStayForTheGracePeriodOfRunningTime(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.Grace = "1m"
		first := c.set(s).LastFull.Name
		c.takeFulls(3)
		setKeep := func(keep string, expired int) {
			s.Keep = keep
			c.set(s)
			c.awaitListing(fmt.Sprint(expired, " expired backups"), func(l backups.Listing) bool { return l.Expired.Fulls == expired })
		}
		setKeep("1s", 2)
		time.Sleep(40 * time.Second)
		setKeep("1d", 0)
		setKeep("1s", 2) // the period begins again
		time.Sleep(40 * time.Second)
		c.stop(0)
		time.Sleep(48 * time.Hour)
		c.start(0)
		time.Sleep(10 * time.Second)
		if !c.exists(first) {
			t.Fatal("the backup was deleted after 50 s of running time")
		}
		if time.Sleep(30 * time.Second); c.exists(first) {
			t.Fatal("the restart has begun the grace period again")
		}
		c.awaitOK()
	})
}

func TestAClockThatWasAYearAheadDeletesNothing(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, nil)[0]
		client := backups.Client{Admin: h.Admin()}
		s := backups.Settings{Config: target.Config{Location: servertest.SharedDir + "/backups"}, Every: "10s", Grace: "1m"}
		if _, err := client.Set(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		run := func(offset, d time.Duration) backups.Listing {
			h.Stop()
			h.SetClockOffset(offset)
			startErr := h.Start()
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Second) {
				_, err := pb.NewKVClient(h.Conn()).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
				startErr = errors.Join(startErr, err)
			}
			l, err := client.List(t.Context(), patience)
			if err := errors.Join(startErr, err); err != nil {
				t.Fatal(err)
			}
			return l
		}
		want := run(0, time.Minute).Fulls
		run(365*24*time.Hour, 30*time.Second)
		if l := run(0, 2*time.Minute); len(want) < 6 || !slices.Equal(l.Fulls[:len(want)], want) {
			t.Errorf("the backups %+v have become %+v", want, l.Fulls)
		}
	})
}

func TestAHoldOutlivesRetentionAndAChangeOfTheTarget(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 3, nil)
		s := c.settings()
		st := c.set(s)
		revision := c.put("held", "")
		fulls := c.takeFulls(4)
		point, err := c.restore(st.Series, revision)
		c.check(err)
		h := archive.Hold{Name: "before-upgrade", Position: point.Position.Seq, Revision: revision}
		for i, h := range []archive.Hold{h, h, {Name: h.Name}, {Name: "later", Position: 1 << 40}, {Name: "a b"}} {
			if _, err := c.client().Hold(c.context(), h); (err == nil) != (i < 2) {
				t.Fatalf("hold %d, %+v: %v", i, h, err)
			}
		}
		s.Keep, s.Grace, s.Location = "1s", "0s", t.TempDir()
		c.change(s)
		c.now()
		s.Location = c.dir
		c.stop(c.index(c.set(s).Member))
		c.awaitDeleted(fulls[1])
		c.verify()
		_, series := c.series(c.dir, st.Series)
		if _, ok := series.Hold(h.Name); !ok || len(archive.Gaps(series.Windows())) > 0 {
			t.Errorf("the catalog has the holds %+v and the windows %+v", series.Catalog.Holds, series.Windows())
		}
		_, err = c.restore(st.Series, revision)
		c.check(err)
		_, err = c.client().Release(c.context(), h.Name)
		c.check(err)
		c.awaitDeleted(st.LastFull.Name)
		c.awaitOK()
	})
}

func TestSmallFilesAreMergedAndThenDeleted(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		s := c.settings()
		s.Grace = "1s"
		name := c.set(s).Series
		for i := range 110 {
			c.awaitShipped(c.put(fmt.Sprint(i), ""))
		}
		c.awaitListing("few files", func(l backups.Listing) bool { return l.ChangeFiles < 15 })
		files := func() int {
			_, series := c.series(c.dir, name)
			return len(slices.DeleteFunc(series.Changes, archive.File.Empty))
		}
		if time.Sleep(20 * time.Second); files() < 110 {
			t.Error("files after the newest full backup were deleted")
		}
		c.now()
		eventually.True(t, "one file is left", func() bool { return files() == 1 })
		if v, err := c.restore(name, 51); err != nil || v.Keys != 50 {
			t.Errorf("%+v, %v", v, err)
		}
		c.stop(0)
		c.start(0)
		if job := c.verify(); job.Error != "" {
			t.Error(job.Error)
		}
	})
}

func TestOneFileStopsNothingElse(t *testing.T) {
	depth.Slow(t)
	for name, tt := range map[string]struct {
		kind     string
		err      error
		verifies bool
	}{
		"archived":       {"get", target.ErrArchived, true},
		"unreadable":     {"get", errors.New("internal error"), false},
		"locked":         {"delete", fs.ErrPermission, true},
		"deletion fails": {"delete", errors.New("internal error"), true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				c := newCluster(t, 1, nil)
				b, s := c.useBucket()
				first := c.set(s).LastFull.Name
				fulls := c.takeFulls(4)
				b.setFault(func(_ context.Context, kind, name string) error {
					if kind == tt.kind && name == first {
						return tt.err
					}
					return nil
				})
				if job := c.verify(); (job.Error == "") != tt.verifies {
					t.Errorf("verify: %+v", job)
				}
				c.check(os.Truncate(filepath.Join(c.dir, fulls[0]), 10))
				c.verify()
				c.awaitListing("the other damaged file", func(l backups.Listing) bool { return l.Fulls[1].Damaged })

				s.Keep, s.Grace = "1s", "0s"
				_, err := c.client().Set(c.context(), s)
				c.check(err)
				c.awaitDeleted(fulls[0])
				c.awaitDeleted(fulls[1])
				if name == "locked" {
					c.awaitListing("the locked file", func(l backups.Listing) bool { return l.Fulls[0].Locked })
					c.await("only a note", func(st backups.Status) bool { return st.OK && len(st.Notes) == 1 })
				}
				b.setFault(nil)
				c.awaitDeleted(first)
				c.await("nothing unusual", func(st backups.Status) bool { return st.OK && len(st.Notes) == 0 })
			})
		})
	}
}

func TestAFileThatHangsDelaysNoBackup(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		b, s := c.useBucket()
		c.set(s)
		b.setFault(func(ctx context.Context, kind, name string) error {
			if kind == "get" && strings.HasSuffix(name, ".changes") {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		if fulls := c.takeFulls(3); len(slices.Compact(fulls)) != 3 {
			t.Errorf("the backups are %q", fulls)
		}
	})
}

// On a full target, the catalog can't be stored until files have been deleted.
func TestFilesExpireOnAFullTarget(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		c := newCluster(t, 1, nil)
		b, s := c.useBucket()
		first := c.set(s).LastFull.Name
		c.takeFulls(3)
		b.setFault(func(_ context.Context, kind, _ string) error {
			if kind == "put" && c.exists(first) {
				return errors.New("no space")
			}
			return nil
		})
		s.Keep, s.Grace = "1s", "5s"
		_, err := c.client().Set(c.context(), s)
		c.check(err)
		c.awaitDeleted(first)
		c.awaitOK()
	})
}
