package archive_test

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
)

func mustRestore(t *testing.T, from restore.Backups, opt restore.Options) restore.Result {
	t.Helper()
	r, err := restore.Run(t.Context(), from, t.TempDir(), opt)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestRestoresOfOneStateCanFoundAClusterTogether(t *testing.T) {
	to, all, want, _ := archive.SeriesWithTwoWays(t)
	backupID := func(s *archive.Series, at archive.Moment, opt restore.Options) string {
		return mustRestore(t, restore.Backups{Target: to, Series: s, At: at}, opt).Backup
	}
	at := archive.Moment{Revision: want.Revision}
	older := all.Without(func(name string) bool { return name == all.Fulls[1].Name })
	ids := []string{
		backupID(all, at, restore.Options{}),
		backupID(all, archive.Moment{}, restore.Options{}),
		backupID(all, at, restore.Options{BumpRevision: new(int64(1))}),
		backupID(all, at, restore.Options{MarkCompacted: new(false)}),
	}
	if id := backupID(older, archive.Moment{Time: want.Time}, restore.Options{}); id != ids[0] {
		t.Errorf("the same state from another full backup has the ID %s, not %s", id, ids[0])
	}
	if slices.Sort(ids); len(slices.Compact(ids)) != 4 {
		t.Errorf("different states have the same ID: %q", ids)
	}
}

func TestRestoreOfAnEarlierMomentBeginsAboveTheWholeSeries(t *testing.T) {
	to, all, want, _ := archive.SeriesWithTwoWays(t)
	all.Fulls = append(all.Fulls, archive.File{Name: "lost", Full: true, Revision: 7e13, From: journal.Position{Seq: 1e6}, To: journal.Position{Seq: 1e6}})
	r := mustRestore(t, restore.Backups{Target: to, Series: all, At: archive.Moment{Seq: want.Position.Seq}}, restore.Options{})
	if !r.Jump || r.Revision != want.Revision || r.StartRevision != 7e13+kv.MinJump {
		t.Errorf("got %+v", r)
	}
}

func TestRestoreThatEndsEarlierThanPredictedHasTheIDOfItsState(t *testing.T) {
	to, s, at, want := archive.MispredictedSeries(t)
	byTime := mustRestore(t, restore.Backups{Target: to, Series: s, At: at}, restore.Options{})
	bySeq := mustRestore(t, restore.Backups{Target: to, Series: s, At: archive.Moment{Seq: want.Position.Seq}}, restore.Options{})
	if got := byTime.FromBackups; got.Position != want.Position || byTime.Backup != bySeq.Backup {
		t.Errorf("got %+v with the ID %s; want %+v with the ID %s", got, byTime.Backup, want, bySeq.Backup)
	}
}

func TestAFailedRestoreLeavesNoDataAndCanBeRepeated(t *testing.T) {
	to, series, _, flip := archive.SeriesWithTwoWays(t)
	dir := filepath.Join(t.TempDir(), "data")
	run := func(ctx context.Context, s *archive.Series, progress func(int)) error {
		from := restore.Backups{Target: to, Series: s, Read: archive.ReadOptions{Progress: progress}}
		_, err := restore.Run(ctx, from, dir, restore.Options{BumpRevision: new(int64)}) // the history needs room
		return err
	}
	fails := func(err, want error) {
		t.Helper()
		if left, _ := filepath.Glob(filepath.Join(dir, "*", "*")); !errors.Is(err, want) || len(left) > 0 {
			t.Errorf("got %v and the files %v; want %v and no files", err, left, want)
		}
	}
	ctx, interrupt := context.WithCancel(t.Context())
	fails(run(ctx, series, func(int) { interrupt() }), context.Canceled)

	huge := series.Without(nil)
	huge.Fulls[1].Size = 1 << 60
	fails(run(t.Context(), huge, func(int) { t.Error("the restore has begun") }), syscall.ENOSPC)

	flip()
	fails(run(t.Context(), series, nil), archive.ErrDamaged)
	flip()

	var percents []int
	if err := run(t.Context(), series, func(p int) { percents = append(percents, p) }); err != nil {
		t.Fatal(err)
	}
	if !slices.IsSorted(percents) || percents[len(percents)-1] != 100 {
		t.Errorf("the progress was %v", percents)
	}
	if err := run(t.Context(), series, nil); !errors.Is(err, muster.ErrData) {
		t.Errorf("a restore over a node: got %v, want ErrData", err)
	}
}
