package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/backup/target"
)

func TestRandomMomentsRestoreToTheRecordedState(t *testing.T) {
	depth.Slow(t)
	for seed := range uint64(depth.Pick(2, 40)) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := newCluster(t, newFolder(t), seed)
			if seed%2 == 1 {
				c.encrypt()
			}
			c.work(10)
			first := c.full()
			for range 30 {
				switch c.work(c.rand.IntN(6)); c.rand.IntN(8) {
				case 0:
					c.full()
				case 1:
					c.upload(c.rand.Int64N(100))
				case 2:
					c.trim(c.upload(50))
				default:
					c.ship()
				}
			}
			last := c.ship()
			if w := c.series().Windows(); !slices.Equal(w, []Window{{First: first.Point(), Last: last.Point()}}) {
				t.Fatalf("the windows are %+v; want one from %s to %s", w, first.Name, last.Name)
			}
			c.restores(Moment{}, c.last())
			for range depth.Pick(3, 20) {
				from := slices.IndexFunc(c.history, func(s state) bool { return s.Position == first.To }) + 1
				s := c.history[from+c.rand.IntN(len(c.history)-from)]
				for _, at := range []Moment{
					{Time: s.Time}, {Time: s.Time.Add(-1)}, {Revision: s.Revision}, {Seq: s.Position.Seq},
					{Time: first.Time.Add(time.Duration(c.rand.Int64N(int64(last.Time.Sub(first.Time)))))},
				} {
					c.restores(at, c.stateAt(at))
				}
			}
		})
	}
}

func TestLargeValuesAndFilesAreRestored(t *testing.T) {
	depth.Slow(t)
	c := newCluster(t, newFolder(t), 1)
	c.encrypt()
	noise := func(n int) string {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte(c.rand.Uint32())
		}
		return string(b)
	}
	c.put("in the full backup", noise(3<<20))
	c.full()
	c.put("small", "")
	c.ship()
	c.put("too large to read ahead", noise(aheadBytes)+strings.Repeat("x", depth.Pick(1, 31)<<20))
	c.ship()
	c.put("small", "again")
	c.ship()
	c.restores(Moment{}, c.last())
}

func TestAGapIsReportedWithTheNearestRestorePoints(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.put("a", "1")
	before := c.ship()
	lost := c.put("a", "2")
	c.remove(c.ship())
	stranded := c.put("a", "3")
	c.ship()

	for _, at := range []Moment{{}, {Time: lost.Time.In(time.Local)}, {Revision: stranded.Revision}} {
		err := c.failure(at)
		wantError(t, err, "follows a gap", "revisions 3 to 4", "last restore point is "+units.FormatTime(before.Time.Local())+" (revision 2)")
		if !errors.Is(err, ErrNoRestorePoint) || errors.Is(err, ErrDamaged) {
			t.Errorf("%+v: the error is of the wrong kind: %v", at, err)
		}
	}

	after := c.full()
	zone := time.FixedZone("", 5*3600+1800)
	wantError(t, c.failure(Moment{Time: stranded.Time.In(zone)}), "is in a gap", "revisions 3 to 4",
		units.FormatTime(before.Time.In(zone))+" (revision 2) and "+units.FormatTime(after.Time.In(zone))+" (revision 4)")
	c.restores(Moment{Time: must(units.ParseTime(units.FormatTime(before.Time.In(zone)), epoch))}, c.stateAt(Moment{Revision: 2}))
	for revision, want := range map[int64]bool{1: false, 2: true, 4: false} {
		at := Moment{Revision: revision}
		if got := c.restores(at, c.stateAt(at)); got.Incomplete != want {
			t.Errorf("the gap follows revision 2, but Incomplete is %t at revision %d", got.Incomplete, revision)
		}
	}
	c.restores(Moment{Time: after.Time}, stranded)
	c.restores(Moment{}, stranded)
}

func TestMomentsOutsideOfTheBackupsAreRefused(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.put("a", "1")
	c.ship()
	wantError(t, c.failure(Moment{}), "no full backup yet")
	first := c.full()
	c.put("a", "2")
	last := c.ship()

	wantError(t, c.failure(Moment{Time: epoch}), "before the first restore point", units.FormatTime(first.Time))
	wantError(t, c.failure(Moment{Revision: 1}), "revision 1 is before the first restore point")
	wantError(t, c.failure(Moment{Time: last.Time.Add(1)}), "after the last restore point", units.FormatTime(last.Time))
	wantError(t, c.failure(Moment{Revision: 4}), "revision 4 is newer than the backups", "(revision 3)")
}

func TestAnEmptyFileExtendsTheWindowWithoutBeingRead(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	want := c.put("a", "1")
	c.ship()
	empty := c.ship()
	if _, err := Check(t.Context(), c, empty); err != nil || !empty.Empty() {
		t.Fatalf("%s: %v", empty.Name, err)
	}
	listed := c.series()
	c.remove(empty) // as the cluster does when it has written the next one
	if _, digest, err := c.extract(listed, Moment{Time: empty.Time}); digest != want.digest {
		t.Errorf("restored %s, %v; want %s", digest, err, want.digest)
	}
	c.put("a", "2")
	c.ship()
	c.restores(Moment{Time: empty.Time}, want)
}

func TestASeriesOfOnlyFullBackups(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	first, firstFile := c.put("a", "1"), c.full()
	second, secondFile := c.put("a", "2"), c.full()
	c.now = c.now.Add(time.Hour)
	idle := c.full()

	wantError(t, c.failure(Moment{Time: second.Time}), "between two full backups",
		units.FormatTime(firstFile.Time)+" (revision 2) and "+units.FormatTime(secondFile.Time)+" (revision 3)")
	c.restores(Moment{Time: firstFile.Time.Truncate(time.Second)}, first)
	c.restores(Moment{Time: secondFile.Time.Truncate(time.Second)}, second)
	c.restores(Moment{Time: idle.Time.Add(-time.Minute)}, second)
	c.restores(Moment{Revision: 2}, first)
	if got := c.restores(Moment{}, second); got.Full != idle.Name {
		t.Errorf("restored from %s, not from the newest backup", got.Full)
	}
}

// A member that has lost its quorum ships what it has, but can't say until when that is complete.
func TestAnEntryAfterTheMomentProvesThatNoneIsMissing(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.ship()
	want, last := c.put("a", "1"), c.put("a", "2")
	c.view(func(v journal.View) {
		must(WriteChanges(t.Context(), c, v, ChangesOptions{WriteOptions: c.opt, Since: c.since, Until: c.since, Now: c.tick()}))
	})
	c.restores(Moment{Time: last.Time.Add(-1)}, want)
	c.restores(Moment{}, last)
	wantError(t, c.failure(Moment{Time: last.Time}), "after the last restore point")
}

func TestStampsOfAWrongClockAreClamped(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	c.clocks = Clocks{Compared: true, Confirmed: true}
	empty := c.ship()
	putWithClock := func(offset time.Duration) state {
		c.now = c.now.Add(offset)
		defer func() { c.now = c.now.Add(-offset) }()
		return c.put("a", offset.String())
	}
	putWithClock(-1000 * time.Hour)
	fast := putWithClock(1000 * time.Hour)
	c.ship()
	c.now = c.now.Add(time.Minute)
	later := c.ship()

	wantError(t, c.failure(Moment{Time: empty.Time.Add(1)}), "clocks disagree", "revisions 1 to 3")
	c.restores(Moment{Time: later.Time}, fast)
}

func TestDamagedAndMissingFilesAreBypassed(t *testing.T) {
	for name, spoil := range map[string]func(folder, File){"damaged": folder.damage, "missing": folder.remove} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, newFolder(t), 1)
			older := c.full()
			c.work(8)
			newer := c.full()
			c.work(8)
			c.put("a", "1")
			short, long := c.upload(1), c.upload(0)
			c.trim(short)
			c.put("a", "2")
			overlapping := c.ship()
			c.put("a", "3")
			last := c.ship()
			listed := c.series()

			spoil(c.folder, newer)
			spoil(c.folder, short)
			got, digest, err := c.extract(listed, Moment{})
			if err != nil || digest != c.last().digest || got.Full != older.Name || got.Changes != 3 ||
				len(got.Skipped) != 2 || !strings.Contains(got.Skipped[0], newer.Name) || !strings.Contains(got.Skipped[1], short.Name) {
				t.Fatalf("got %+v, %v; want a restore from %s, %s and %s", got, err, older.Name, long.Name, overlapping.Name)
			}

			spoil(c.folder, last)
			_, _, err = c.extract(listed, Moment{})
			wantError(t, err, last.Name, "the last restore point is "+units.FormatTime(overlapping.Time.Local()))
			if errors.Is(err, ErrDamaged) != (name == "damaged") || errors.Is(err, fs.ErrNotExist) != (name == "missing") {
				t.Errorf("the error is of the wrong kind: %v", err)
			}
		})
	}
}

func TestDamageAfterTheMomentFailsTheRestore(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	early := c.put("a", "1")
	for i := range 3 {
		c.put("b", strings.Repeat(fmt.Sprint(i), 200<<10)) // more than one block of zstd
	}
	c.damage(c.ship())
	if err := c.failure(Moment{Revision: early.Revision}); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

// fork returns two clusters that have written the same files, up to the same position.
func fork(t *testing.T) (a, b *cluster) {
	to := newFolder(t)
	a, b = newCluster(t, to, 1), newCluster(t, to, 1)
	for _, c := range []*cluster{a, b} {
		c.full()
		c.put("common", "1")
		c.ship()
	}
	b.now = b.now.Add(time.Millisecond)
	return a, b
}

func TestCopiesOfAClusterAreNeverMixed(t *testing.T) {
	t.Run("the copy that went on wins", func(t *testing.T) {
		a, b := fork(t)
		b.put("b", "1")
		b.put("b", "2")
		b.ship()
		for range 4 {
			a.put("a", "1")
			a.ship()
		}
		for revision := int64(3); revision <= 6; revision++ {
			a.restores(Moment{Revision: revision}, a.stateAt(Moment{Revision: revision}))
		}
	})
	t.Run("a full backup of one is not continued by the other", func(t *testing.T) {
		a, b := fork(t)
		b.put("b", "1")
		b.full()
		a.put("a", "1")
		a.put("a", "2")
		a.ship()
		if got := a.restores(Moment{}, a.last()); len(got.Skipped) > 0 {
			t.Errorf("intact files are reported: %q", got.Skipped)
		}
	})
	t.Run("a gap in one is not filled by the other", func(t *testing.T) {
		a, b := fork(t)
		b.put("b", "1")
		b.ship()
		b.put("b", "2")
		b.put("b", "3")
		b.ship()
		a.put("a", "1")
		a.remove(a.ship())
		a.put("a", "2")
		a.put("a", "3")
		a.put("a", "4")
		a.ship()
		if err := a.failure(Moment{}); !errors.Is(err, ErrNoRestorePoint) {
			t.Errorf("got %v, want ErrNoRestorePoint", err)
		}
	})
}

// hookedTarget calls a function before it opens a file.
type hookedTarget struct {
	target.Target
	beforeOpen func(name string) error
}

func (h hookedTarget) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if err := h.beforeOpen(name); err != nil {
		return nil, err
	}
	return h.Target.Open(ctx, name, offset)
}

func TestSmallFilesAreReadConcurrently(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	var files []string
	for range 2 * aheadFiles {
		c.put("a", "1")
		files = append(files, c.ship().Name)
	}
	var arrived sync.WaitGroup
	arrived.Add(aheadFiles)
	c.Target = hookedTarget{c.Target, func(name string) error {
		if slices.Contains(files[:aheadFiles], name) {
			arrived.Done()
			arrived.Wait()
		}
		return nil
	}}
	c.restores(Moment{}, c.last())
}

func TestAWrongKeyIsFoundBeforeAnythingIsLoaded(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.encrypt()
	old := c.keys
	c.full()
	c.encrypt()
	c.put("a", "1")
	c.ship()
	for _, keys := range []*Keys{nil, old, c.keys} {
		opt := ReadOptions{Keys: keys, Progress: func(int) { t.Error("the restore has begun") }}
		if _, err := Extract(t.Context(), c, c.series(), Moment{}, t.TempDir(), opt); !errors.Is(err, ErrNoKey) {
			t.Errorf("got %v, want ErrNoKey", err)
		}
	}
	c.keys.identities = append(c.keys.identities, old.identities...)
	c.restores(Moment{}, c.last())
}

func TestExtractLeavesOtherFilesAlone(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	f := c.full()
	_, err := Extract(t.Context(), c, c.series(), Moment{}, c.dir, ReadOptions{})
	wantError(t, err, "must be an empty directory")
	must(os.Stat(c.path(f.Name)))
}
