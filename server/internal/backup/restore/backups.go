package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"path/filepath"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Backups is a [Source] that restores a point in time from a cluster's backups.
type Backups struct {
	Target target.Target
	Series *archive.Series
	At     archive.Moment
	Read   archive.ReadOptions // must have no Prefix

	// Config is the configuration of Target. If it is set, the restore checks whether another cluster was restored from
	// these backups before; see [EarlierRestoreError].
	Config target.Config
	// Warn receives non-fatal errors: an *EarlierRestoreError, or a failure to search for earlier restores. It is
	// required if Config is set.
	Warn func(error)
}

var errMispredicted = errors.New("the restore has ended at another position than expected")

func (b Backups) restore(ctx context.Context, j *job) error {
	j.chooseRevisions(b.Series.Bump())
	b.Read.NoHistory = j.result.MarkCompacted
	expected, err := archive.Predict(ctx, b.Target, b.Series, b.At, b.Read)
	if err != nil {
		return err
	}
	if err := b.checkNeighbors(ctx, j, expected); err != nil {
		return err
	}
	// Also check whether the newest backups are encrypted, because the restored files may predate encryption.
	endsEncrypted, err := b.Series.EndsEncrypted(ctx, b.Target, b.Read.Keys != nil)
	if err != nil {
		return err
	}
	kept, err := archive.ReadSafeguards(ctx, b.Target, b.Series.Name, b.Config, target.Options{FS: j.fs}, b.Warn)
	if err != nil {
		return err
	}
	j.keep(kept)
	if err := j.beforeWrite(); err != nil {
		return err
	}
	r, got := &j.result, &archive.Extracted{}
	r.Source, r.FromBackups = KindBackups, got
	r.HadBackups, j.parent = true, cmp.Or(b.Series.ID(), path.Base(filepath.ToSlash(b.Target.String()))) // the target may be the series
	for {
		// All members that restore this state must compute the same ID for it, even if they read different backup
		// files. So build the ID from the position in the store's history and from the restore options.
		at := expected.Position
		id := fmt.Sprintf("position %d-%016x %d %t", at.Seq, at.Sum, r.BumpRevision, r.MarkCompacted)
		err := j.create(ctx, id, func(files string) (_ uint64, err error) {
			if *got, err = archive.Extract(ctx, b.Target, b.Series, b.At, files, b.Read); err != nil {
				return 0, err
			}
			if got.Position != at {
				return 0, errMispredicted
			}
			r.KeyRequired = got.Encrypted || endsEncrypted
			r.Missing = got.Missing
			return j.prepare(files)
		})
		switch {
		case errors.Is(err, errMispredicted):
			expected = got.Point
		case errors.Is(err, muster.ErrData):
			return b.explainOccupied(j, expected, err)
		default:
			return err
		}
	}
}
