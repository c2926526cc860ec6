package archive

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/internal/backup/target"
)

func anyFile(File) bool { return true }

// shipFiles ships n files that each have a change.
func (c *cluster) shipFiles(n int) (files []File) {
	for range n {
		c.work(c.rand.IntN(2))
		c.put("a", "")
		files = append(files, c.ship())
	}
	return files
}

// merge merges all groups, and returns the new files.
func (c *cluster) merge() (merged []File) {
	for _, group := range c.series().Mergeable(anyFile) {
		f := must(Merge(c.t.Context(), c, c.opt.Series, group))
		must(Check(c.t.Context(), c, f))
		merged = append(merged, f)
	}
	return merged
}

func (c *cluster) removeCopies() {
	for name := range c.series().Copies(anyFile) {
		must(0, c.Delete(c.t.Context(), name))
	}
}

func TestMergedFilesRestoreTheSameMoments(t *testing.T) {
	depth.Slow(t)
	c := newCluster(t, newFolder(t), 1)
	c.encrypt()
	c.full()
	c.shipFiles(minRecentFiles - 1)
	if merged := c.merge(); len(merged) > 0 {
		t.Fatalf("too few files were merged into %v", merged)
	}
	c.shipFiles(1)
	if merged := c.merge(); len(merged) != 1 || c.restores(Moment{}, c.last()).Changes != 1 {
		t.Fatalf("a restore doesn't read just one of %v", merged)
	}
	c.put("a", "")
	c.upload(0) // overlaps the next file
	c.shipFiles(3)
	c.put("a", "")
	c.full() // in the middle of a file
	c.shipFiles(minOlderFiles)
	c.full()
	windows := c.series().Windows()
	c.merge()
	c.removeCopies()
	if s := c.series(); len(s.Changes) != 2 || !slices.Equal(s.Windows(), windows) || len(c.merge()) > 0 {
		t.Fatalf("the files %+v have the windows %+v; want two files with %+v", s.Changes, s.Windows(), windows)
	}
	for i := 1; i < len(c.history); i += 13 {
		s := c.history[i]
		for _, at := range []Moment{{Time: s.Time}, {Time: s.Time.Add(-1)}, {Revision: s.Revision}, {Seq: s.Position.Seq}} {
			c.restores(at, c.stateAt(at))
		}
	}
}

func TestDamageInAMergedFileSparesEarlierMoments(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	c.full()
	early := c.put("a", "early")
	files := c.shipFiles(minOlderFiles)
	merged := must(Merge(t.Context(), c, c.opt.Series, files))
	whole := c.read(merged)
	for i := 0; i < len(whole); i += 7 {
		changed := slices.Clone(whole)
		changed[i] ^= 0x80
		for _, content := range [][]byte{changed, whole[:i]} {
			c.write(merged.Name, content)
			if _, err := Check(t.Context(), c, merged); !errors.Is(err, ErrDamaged) {
				t.Fatalf("damage at offset %d: %v", i, err)
			}
		}
	}
	c.write(merged.Name, whole)
	c.damage(merged)
	c.restores(Moment{}, c.last()) // from the original files

	c.damage(files[3])
	if _, err := Merge(t.Context(), c, c.opt.Series, files[1:]); FailedFile(err) != files[3].Name {
		t.Errorf("merging a damaged file: %v", err)
	}
	c.removeCopies()
	c.restores(Moment{Time: early.Time}, early)
}

func TestAnUnreadableFileIsBypassedUnlessTheTargetIsDown(t *testing.T) {
	c := newCluster(t, newFolder(t), 1)
	older := c.full()
	c.shipFiles(2)
	newer := c.full()
	c.shipFiles(2)
	listed, direct := c.series(), c.Target
	for _, cause := range []error{fs.ErrPermission, target.ErrArchived, errors.New("internal error")} {
		c.Target = hookedTarget{direct, func(name string) error {
			if name == newer.Name {
				return fmt.Errorf("read %s: %w", name, cause)
			}
			return nil
		}}
		if got := c.restores(Moment{}, c.last()); got.Full != older.Name || len(got.Skipped) != 1 {
			t.Errorf("%v: %+v", cause, got)
		}
	}
	down := errors.New("connection refused")
	c.Target = hookedTarget{direct, func(string) error { return down }}
	if _, _, err := c.extract(listed, Moment{}); !errors.Is(err, down) || errors.Is(err, ErrNoRestorePoint) {
		t.Errorf("while the target is down: %v", err)
	}
}
