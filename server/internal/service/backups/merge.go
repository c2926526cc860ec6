package backups

import (
	"context"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// merge combines small incremental backups into larger files. deleteDue removes the small files only after the merged
// ones have been read back and verified.
func (m *maintainer) merge(ctx context.Context) error {
	groups := m.files.Mergeable(func(f archive.File) bool { return f.Health == archive.Intact && f.Expired == 0 })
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
