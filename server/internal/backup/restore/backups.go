package restore

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"path/filepath"

	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Backups is a [Source] that restores a point in time from a cluster's backups.
type Backups struct {
	Target target.Target
	Series *archive.Series
	At     archive.Moment
	Read   archive.ReadOptions // must have no Prefix

	// Config is the configuration of Target. With it, the restore finds later revocations even if Target is the folder
	// of the series. Warn is called for a folder that may have revocations, but may not be read. It must not be nil.
	Config target.Config
	Warn   func(error)
}

func (b Backups) restore(ctx context.Context, j *job) error {
	j.newest = b.Series.NewestRevision(ctx, b.Target, b.Config, target.Options{FS: j.fs})
	b.Read.NoHistory = j.result.MarkCompacted
	if _, err := archive.Predict(ctx, b.Target, b.Series, b.At, b.Read); err != nil { // fail before anything is written
		return err
	}
	// Also check whether the newest backups are encrypted, because the restored files may predate encryption.
	endsEncrypted, err := b.Series.EndsEncrypted(ctx, b.Target, b.Read.Keys != nil)
	if err != nil {
		return err
	}
	kept, err := archive.ReadSafeguards(ctx, b.Target, b.Series, b.Config, target.Options{FS: j.fs}, b.Warn)
	if err != nil {
		return err
	}
	j.keep(kept)
	if err := j.opt.BeforeWrite(); err != nil {
		return err
	}
	r, got := &j.result, &archive.Extracted{}
	r.Source, r.FromBackups = KindBackups, got
	r.HadBackups, j.parent = true, cmp.Or(b.Series.ID(), path.Base(filepath.ToSlash(b.Target.String()))) // the target may be the series
	return j.create(ctx, func(files string) (_ uint64, err error) {
		if *got, err = archive.Extract(ctx, b.Target, b.Series, b.At, files, b.Read); err != nil {
			return 0, err
		}
		// All members that restore this state must compute the same ID for it, even if they read different backup
		// files. So build the ID from the position in the store's history, the restore options and the series, whose
		// name the store records.
		j.id = fmt.Sprintf("position %d-%016x %s %s", got.Position.Seq, got.Position.Sum, j.revisionsID(), j.parent)
		r.KeyRequired = got.Encrypted || endsEncrypted
		r.Missing = got.Missing
		return j.prepare(files)
	})
}
