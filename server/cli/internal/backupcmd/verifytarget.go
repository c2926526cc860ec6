package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/archive"
)

// checkTarget runs `muster backup verify --from`. It reads every backup file of the selected cluster, looks for
// periods that can't be restored, and restores the newest state.
func (v *verification) checkTarget(ctx context.Context, b *Source) error {
	if err := b.Open(ctx, nil); err != nil {
		return err
	}
	for i := range slices.Backward(b.periods) { // the current series comes last
		b.use(i)
		if err := v.checkFiles(ctx, b); err != nil {
			return err
		}
		for _, f := range b.Series.Missing {
			v.failed("%s is missing", f.Name)
		}
		for _, h := range b.Series.Catalog.Holds {
			if err := b.Series.CheckMoment(h.Moment()); err != nil {
				v.failed("the hold %s can't be restored: %v", h.Name, err)
			}
		}
	}
	v.Series, v.Windows = b.Name, b.Series.Windows()
	if len(v.Windows) == 0 {
		v.failed("nothing can be restored: there is no intact full backup")
		return nil
	}
	for _, g := range archive.Gaps(v.Windows) {
		v.failed("the backups have a gap: no moment between %s (revision %d) and %s (revision %d) can be restored",
			cmdline.LocalTime(g.After.Time), g.After.Revision, cmdline.LocalTime(g.Before.Time), g.Before.Revision)
	}
	restored, err := b.Verify(ctx, archive.Moment{})
	switch {
	case errors.Is(err, archive.ErrNoKey) && b.Keys == nil:
		v.passed("only checksums, because the backups are encrypted; with --identity FILE, they are restored too")
	case err != nil:
		return err
	default:
		v.noteRestored(restored)
	}
	return nil
}

// checkFiles reads all backup files, and drops the damaged and unreadable ones from the listing in b.Series. A
// running cluster adds and deletes files meanwhile, so if files seem to be missing, checkFiles lists them once more.
func (v *verification) checkFiles(ctx context.Context, b *Source) error {
	health := map[string]archive.Health{}
	for again := false; ; again = true {
		if err := b.ListAll(ctx); err != nil {
			return err
		}
		vanished, err := v.readFiles(ctx, b, health)
		if err != nil {
			return err
		}
		// A gap in the backups from the last minute may close by itself, because a full backup can be uploaded just
		// before the changes that precede it. In that case, list the files once more.
		recentGap := slices.ContainsFunc(archive.Gaps(b.Series.Windows()), func(g archive.Gap) bool {
			return time.Since(g.Before.Time).Abs() < time.Minute
		})
		if again || !vanished && !recentGap && len(b.Series.Missing) == 0 {
			break
		}
		if err := cmp.Or(wait.Sleep(ctx, time.Second), b.Relist(ctx)); err != nil {
			return err
		}
	}
	intact := 0
	for f := range b.Series.All {
		f.Health = health[f.Name]
		if f.Health == archive.Intact {
			intact++
		}
	}
	if b.used > 0 {
		v.passed("%s of the earlier series %s with the right checksum", units.Count(intact, "file"), b.Name)
	} else {
		v.passed("%s with the right checksum", units.Count(intact, "file"))
	}
	b.Series = b.Series.Usable()
	return nil
}

// readFiles verifies the backup files not checked yet and adds the results to the health map. It reports whether a data
// file has vanished since the listing. It returns an error if the storage fails, but not if a file is bad.
func (v *verification) readFiles(
	ctx context.Context, b *Source, health map[string]archive.Health,
) (vanished bool, _ error) {
	files := slices.DeleteFunc(slices.Concat(b.Series.Fulls, b.Series.Changes), func(f archive.File) bool {
		return health[f.Name] != archive.Unchecked
	})
	causes, progress := make([]error, len(files)), b.Process.NewProgress()
	group, reading := errgroup.WithContext(ctx)
	group.SetLimit(8)
	for i := 0; i < len(files) && reading.Err() == nil; i++ {
		progress("checking file %d of %d", i+1, len(files))
		group.Go(func() error {
			f := &files[i]
			f.Health, causes[i] = archive.CheckHealth(reading, b.Target, b.Series.Name, *f)
			if f.Health == archive.Unchecked {
				return causes[i]
			}
			return nil
		})
	}
	if err := cmp.Or(group.Wait(), ctx.Err()); err != nil {
		return false, err
	}
	for i, f := range files {
		health[f.Name] = f.Health
		switch {
		case f.Health == archive.Missing && f.Empty(): // a later file has replaced it
			delete(health, f.Name)
		case f.Health == archive.Missing:
			vanished = true
		case f.Health == archive.Archived:
			v.Archived = append(v.Archived, f.Name)
		case f.Health.Bad():
			v.failed("%v", causes[i])
		}
	}
	return vanished, nil
}
