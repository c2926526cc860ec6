package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// After a recovery, the uploader manages the earlier series too: it keeps their holds, and deletes their expired files.
// archive.Lineage.Earlier decides which series the uploader may change. The others, as after a restore, are read-only.
//
// The holds and the states of the files stay in the catalog of their own series, where --from and a later recovery find
// them. The backup record has a copy of the holds, which is ahead of the catalog only after a crash or a recovery.

// allHolds returns the holds of the current series and of the earlier ones.
func (r *backupRecord) allHolds() []archive.Hold {
	all := slices.Clone(r.Holds)
	for _, e := range r.Earlier {
		all = append(all, e.Holds...)
	}
	return all
}

// findEarlier returns the record's entry for an earlier series, or nil.
func (r *backupRecord) findEarlier(series string) *Earlier {
	if i := slices.IndexFunc(r.Earlier, func(e Earlier) bool { return e.Series == series }); i >= 0 {
		return &r.Earlier[i]
	}
	return nil
}

// mergeHolds returns the union of a and b, with Hold.Series set to series. Pass "" for holds that go into a catalog.
func mergeHolds(series string, a, b []archive.Hold) (all []archive.Hold) {
	for _, h := range slices.Concat(a, b) {
		if !slices.ContainsFunc(all, func(other archive.Hold) bool { return sameHold(h, other) }) {
			h.Series = series
			all = append(all, h)
		}
	}
	return all
}

// readEarlier lists the earlier series, the newest first. Their catalogs include the holds of the backup record.
func (u *uploader) readEarlier(ctx context.Context) ([]archive.Earlier, error) {
	o, err := archive.ReadOrigin(ctx, u.target, u.series)
	if o == nil || o.Parent == "" {
		return nil, err
	}
	all, unread := archive.FindLineage(ctx, u.target, o.Cluster)
	line := all.Earlier(&archive.Series{Origin: o})
	if len(line) < len(u.current().Earlier) && unread != nil || len(line) == 0 {
		return nil, unread
	}
	for i := range line {
		e := &line[i]
		if e.Foreign == "" && unread != nil { // an unreadable folder may hold another series that continues e
			e.Foreign = errorText(unread)
		}
		if e.Series, err = e.Complete(ctx, u.target); err != nil {
			return nil, err
		}
		if known := u.current().findEarlier(e.Name); known != nil && e.Foreign == "" {
			e.Catalog.Holds = mergeHolds("", e.Catalog.Holds, known.Holds)
		}
	}
	return line, nil
}

// changeEarlier lists the earlier series, and lets change modify their holds and the states of their files. It then
// stores the catalogs that differ, and updates the backup record.
func (u *uploader) changeEarlier(ctx context.Context, change func([]archive.Earlier) error) error {
	return u.catalog.exclusive.do(ctx, func() error {
		if err := u.readIndex(ctx); err != nil {
			return err
		} else if u.current().Epoch != u.epoch {
			return errReplaced
		}
		line, err := u.readEarlier(ctx)
		if err != nil {
			return err
		}
		u.noEarlier.Store(len(line) == 0)
		if err := change(line); err != nil {
			return err
		}
		var entries []Earlier
		for _, e := range line {
			entry := Earlier{Series: e.Name, End: e.End, Kept: e.Foreign}
			if e.Foreign == "" {
				if err := u.storeEarlierCatalog(ctx, e); err != nil {
					return err
				}
				entry.Holds = mergeHolds(e.Name, e.Catalog.Holds, nil)
			}
			for _, h := range entry.Holds {
				if e.Usable().CheckMoment(h.Moment()) != nil {
					entry.LostHolds = append(entry.LostHolds, h.Name)
				}
			}
			entries = append(entries, entry)
		}
		return u.update(ctx, func(e *edit) { e.Earlier = entries })
	})
}

// storeEarlierCatalog writes a new catalog to an earlier series, if its holds or its expired files have changed.
func (u *uploader) storeEarlierCatalog(ctx context.Context, e archive.Earlier) error {
	if !e.Catalog.Exists() {
		return nil
	}
	stored, err := archive.ReadCatalog(ctx, u.target, e.Name, e.Catalogs)
	next := e.Catalog
	next.Files, next.Uptime = e.NewCatalog().Files, u.catalog.uptime()
	expired := func(c archive.Catalog) []archive.CatalogEntry {
		return slices.DeleteFunc(slices.Clone(c.Files), func(f archive.CatalogEntry) bool { return f.Expired == 0 && !f.OnlyFull })
	}
	if err != nil || slices.EqualFunc(next.Holds, stored.Holds, sameHold) && slices.Equal(expired(next), expired(stored)) {
		return err
	}
	// Keep the last writer's ID. If that writer's cluster returns, an unknown ID would make it abandon its series.
	id := archive.CatalogID{Generation: e.Catalogs[0].Generation + 1, Writer: e.Catalogs[0].Writer}
	return archive.WriteCatalog(ctx, u.target, e.Name, id, next)
}

// expireEarlier updates the backup record's list of earlier series. If mayExpire is set, it also applies the retention
// policy to them, and returns the files that may be deleted now. An error harms no backup, so it is only recorded in
// Earlier.Kept.
func (m *maintainer) expireEarlier(ctx context.Context, mayExpire bool) (due []deletion) {
	if m.noEarlier.Load() {
		return nil
	}
	err := m.changeEarlier(ctx, func(line []archive.Earlier) error {
		verified := m.current().Verified
		if !mayExpire || verified == nil || len(line) == 0 {
			return nil
		}
		if passed, err := m.hasPassed(ctx, verified.Time); !passed {
			return err
		}
		for i, e := range line {
			switch {
			case e.Foreign != "" || m.catalog.uptime() <= e.Quiet: // a cluster that still used e would write within e.Quiet
			case len(e.Fulls)+len(e.Changes)+len(e.Catalog.Holds) > 0:
				due = append(due, m.markEarlier(e, namesOf(e.Unwanted(m.policy.keep, verified.Time, e.Catalog.Holds)))...)
			case i == len(line)-1: // remove only the oldest: the others' origins link to older series
				e.Catalog = archive.Catalog{} // so that changeEarlier stores no catalog
				if err := e.Remove(ctx, m.target, m.policy.IsDirectory()); err == nil {
					m.Log.Info("deleted an earlier series, whose backups have all expired", "series", e.Name)
					m.passWithin(minPassInterval)
				} else if !errors.Is(err, fs.ErrPermission) { // a bucket may lock recent files
					return err
				}
			}
		}
		return nil
	})
	if err == nil {
		return due
	}
	if ctx.Err() == nil && !errors.Is(err, errReplaced) {
		_ = m.update(ctx, func(e *edit) { // the next pass tries again
			for i := range e.Earlier {
				e.Earlier[i].Kept = errorText(err)
			}
		})
	}
	return nil
}

// markEarlier marks the unwanted files of an earlier series, and returns the files that may be deleted now. Their grace
// period is counted in the running time of the current series.
func (m *maintainer) markEarlier(e archive.Earlier, unwanted map[string]bool) (due []deletion) {
	now, grace := m.catalog.uptime(), m.policy.grace
	e.Catalog.Grace = grace
	var through uint64
	for f := range e.All {
		switch {
		case !unwanted[f.Name]:
			f.Expired = 0
			continue
		case f.Expired == 0 || f.Expired > now: // a mark in the future was made in another series' running time
			f.Expired = now
		}
		if left := f.Expired + grace - now; left > 0 {
			m.passWithin(left)
			continue
		}
		if due = append(due, deletion{name: f.Name, expired: f}); !f.Full {
			through = max(through, f.To.Seq)
		}
	}
	e.MarkOnlyFull(through)
	for _, id := range e.Catalogs[min(len(e.Catalogs), archive.KeptCatalogs):] {
		due = append(due, deletion{name: id.NameIn(e.Name)})
	}
	return due
}

// errForeign returns an error unless this cluster may change the earlier series e.
func errForeign(e archive.Earlier) error {
	if e.Foreign == "" {
		return nil
	}
	return fmt.Errorf("this cluster neither changes nor prunes the series %s: %s", e.Name, e.Foreign)
}

// holdEarlier adds a hold to the earlier series h.Series, if its backup files exist.
func (u *uploader) holdEarlier(ctx context.Context, h archive.Hold) error {
	return u.changeEarlier(ctx, func(line []archive.Earlier) error {
		for _, e := range line {
			if e.Name == h.Series {
				e.Catalog.Holds = mergeHolds("", e.Catalog.Holds, []archive.Hold{h})
				return cmp.Or(errForeign(e), e.CheckMoment(h.Moment()), u.current().checkNewHold(h))
			}
		}
		return fmt.Errorf("the target has no earlier series %s of this cluster", h.Series)
	})
}

// releaseEarlier removes the named hold from the newest earlier series that has it, and reports whether there is one.
func (s *backups) releaseEarlier(ctx context.Context, name string) (found bool, _ error) {
	u := s.awaitUploader(ctx)
	if u == nil {
		return false, errors.New("the holds of the earlier series can't be read: see `muster backup status`")
	}
	err := u.changeEarlier(ctx, func(line []archive.Earlier) error {
		for _, e := range line {
			if _, found = e.Hold(name); found {
				e.Catalog.Holds = slices.DeleteFunc(e.Catalog.Holds, func(h archive.Hold) bool { return h.Name == name })
				return errForeign(e)
			}
		}
		return nil
	})
	return found, err
}

// verifyEarlier reads back the files of the earlier series that this cluster manages, except for expired files. The
// result describes that in a sentence, or is empty if there are no such files.
func (m *maintainer) verifyEarlier(ctx context.Context) (result string, _ error) {
	line, err := m.readEarlier(ctx)
	for _, e := range line {
		redundant := e.Redundant()
		files := slices.DeleteFunc(slices.Concat(e.Fulls, e.Changes, e.Missing), func(f archive.File) bool {
			return f.Expired > 0 || redundant[f.Name]
		})
		if e.Foreign != "" || len(files) == 0 {
			continue
		}
		err = cmp.Or(err, m.forEach(ctx, len(files), false, func(ctx context.Context, i int) error {
			health, err := archive.CheckHealth(ctx, m.target, e.Name, files[i])
			if health == archive.Intact || health == archive.Archived {
				return nil
			}
			return fmt.Errorf("in an earlier series: %s", errorText(err)) // not wrapped: the current series is not damaged
		}))
		result += fmt.Sprintf(" It has also checked the files of the earlier series %s.", e.Name)
	}
	return result, err
}
