package backups

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service"
)

// merge combines small incremental backups into larger files. deleteDue removes the small files only after the merged
// ones have been read back and verified.
func (m *maintainer) merge(ctx context.Context) error {
	groups := m.files.Mergeable(func(f archive.File) bool { return f.Health == archive.Intact && f.Expired == 0 })
	// Merge only if all members run a release that can read merged files. A member that doesn't respond is assumed to
	// be too old, unless these backups already include a merged file.
	begun := slices.ContainsFunc(m.files.Changes, func(f archive.File) bool { return f.Merged })
	st := m.Node.Status()
	known := begun || service.AllSupport(st, service.Release04, st.Members...)
	if len(groups) == 0 || !known || service.AnyLacks(st, service.Release04, st.Members...) {
		return nil
	}
	began := time.Now()
	for _, group := range groups {
		if time.Since(began) > stepTime {
			m.passWithin(0)
			break
		}
		_, err := archive.Merge(ctx, m.target, m.series, group)
		switch failed := archive.FailedFile(err); {
		case err == nil:
		case failed == "" || !archive.ConcernsOneFile(ctx, m.target, m.series, err):
			return err
		default: // the next scrub reads the files of the group, and the next groups then leave out the bad ones
			m.forgetHealth(group)
			m.passWithin(minPassInterval)
		}
	}
	return nil
}

// forgetHealth marks backup files as unchecked, so that the next check for damage reads them again.
func (m *maintainer) forgetHealth(files []archive.File) {
	names := namesOf(files)
	for f := range m.files.All {
		if names[f.Name] {
			f.Health = archive.Unchecked
		}
	}
}

func namesOf(files []archive.File) map[string]bool {
	names := make(map[string]bool, len(files))
	for _, f := range files {
		names[f.Name] = true
	}
	return names
}
