package restore

import (
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// EarlierRestoreError reports that another cluster was probably restored from the same backups before. If the new
// cluster reused that cluster's revisions, watchers would miss changes without an error.
//
// A restore adds a number, the bump, to the revision. It can't just choose a higher bump here: all machines of the new
// cluster must compute the same one whenever they restore, so the default depends only on the restored backups. The
// restore fails instead, and the user repeats it with SafeBump.
type EarlierRestoreError struct {
	Err      error         // a [muster.ErrData] if a member of that cluster is in the data directory
	Point    archive.Point // at which this restore will probably end
	SafeBump int64
}

// Error implements error.
func (e *EarlierRestoreError) Error() string { return e.Err.Error() }

// Unwrap returns e.Err.
func (e *EarlierRestoreError) Unwrap() error { return e.Err }

// neighborTimeout limits the search for other backup series, because a series may have been copied to a huge bucket.
const neighborTimeout = 30 * time.Second

// checkNeighbors keeps a restored cluster from reusing revisions. It fails if a neighboring backup series shows that
// another cluster has already used them. The error becomes a warning if the user set the revision bump explicitly, or
// if the other cluster started from the same state, since this node may just be joining it late.
func (b Backups) checkNeighbors(ctx context.Context, j *job, at archive.Point) error {
	bump := j.result.BumpRevision
	if b.Config.Location == "" || bump == 0 {
		return nil
	}
	same, different, err := b.findNeighbors(ctx, j.fs, at.Revision, bump)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil { // a restore needs access only to its own series
		b.Warn(fmt.Errorf("can't check whether these backups were restored before: %w", err))
	}
	earlier := &EarlierRestoreError{Point: at, SafeBump: b.Series.Bump(slices.Concat(same, different)...)}
	switch {
	case len(different) > 0:
		earlier.Err = fmt.Errorf("the cluster of the series %s has used the revisions at which this restore would begin, "+
			"or higher ones; it was probably restored from the same backups, and its clients would miss changes "+
			"without an error", different[0].Name)
		if j.opt.BumpRevision == nil {
			return earlier
		}
		b.Warn(earlier)
	case len(same) > 0:
		earlier.Err = fmt.Errorf("the cluster of the series %s seems to have been restored to the same state. "+
			"That is fine if this machine joins it", same[0].Name)
		b.Warn(earlier)
	}
	return nil
}

// findNeighbors looks for other clusters whose revisions would overlap with those of the restored cluster, which will
// start at revision+bump. It searches the backups next to and inside b.Series's folder. The first result lists the
// clusters that may have started at that same revision, and the second lists the rest. After an error, both may be
// incomplete.
func (b Backups) findNeighbors(
	ctx context.Context, fs fsys.FS, revision, bump int64,
) (same, different []*archive.Series, _ error) {
	ctx, cancel := context.WithTimeout(ctx, neighborTimeout)
	defer cancel()
	search := func(folder string) error {
		c := b.Config
		c.Location = folder
		t, err := target.Open(ctx, c, target.Options{FS: fs, Wait: func(text string) { b.Warn(errors.New(text)) }})
		if err != nil {
			return err
		}
		defer t.Close()
		all, err := archive.FindSeries(ctx, t)
		for _, s := range all {
			if !s.Overtakes(b.Series, bump) {
				continue
			}
			// If the backup can't be read, assume that its cluster was restored to a different state.
			if begins, _ := s.MayBeginAt(ctx, t, revision+bump); begins {
				same = append(same, s)
			} else {
				different = append(different, s)
			}
		}
		return err
	}
	var err error
	for _, folder := range b.neighborFolders() {
		err = errors.Join(err, search(folder))
	}
	return same, different, err
}

// neighborFolders returns the locations near the restored backups that may hold backups of other clusters.
func (b Backups) neighborFolders() []string {
	named := strings.TrimRight(b.Config.Location, "/")
	switch scheme, folder, _ := strings.Cut(named, "://"); {
	case b.Series.Name != "": // the user has named the whole target, so it has only this series
		return []string{named + "/" + b.Series.Name}
	case b.Config.IsDirectory():
		return []string{filepath.Join(b.Config.Directory(), ".."), b.Config.Location}
	case strings.Contains(folder, "/"):
		return []string{scheme + "://" + path.Dir(folder), named}
	}
	return []string{named} // a whole bucket
}

// explainOccupied adds advice to the error for a non-empty data directory. If the directory and the backups belong to
// different clusters, the user is probably repeating a restore. The advice then explains how to avoid reusing the
// revisions of the previously restored cluster.
func (b Backups) explainOccupied(j *job, at archive.Point, occupied error) error {
	if b.Config.Location == "" || j.opt.BumpRevision != nil {
		return occupied
	}
	old, err := muster.Inspect(j.dir)
	name := path.Base(path.Join(b.Config.Location, b.Series.Name))
	if err != nil || strings.Contains(name, old.ClusterID.String()) {
		return occupied
	}
	return &EarlierRestoreError{Err: occupied, Point: at, SafeBump: j.result.NextBump}
}
