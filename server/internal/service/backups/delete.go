package backups

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// maxCopyDelay is the longest that a backup file is kept after being merged into a larger one. The delay gives running
// commands time to read a file that they have already listed.
const maxCopyDelay = 5 * time.Minute

// deletion is a backup file that is due to be deleted.
type deletion struct {
	name    string
	expired *archive.File // nil: no restore point is lost
	into    *archive.File // the merged file that contains the file, or nil
}

// dueDeletions returns the backup files that may be deleted now, and schedules a maintenance pass for those that are
// due later.
func (m *maintainer) dueDeletions(mayExpire bool) (due []deletion) {
	st, now := m.current(), m.catalog.uptime()
	reached := func(at time.Duration) bool {
		if at > now {
			m.passWithin(at - now)
		}
		return at <= now
	}
	redundant := m.files.Redundant()
	copies := m.files.Copies(func(f archive.File) bool { return f.Added > 0 && !f.Health.Bad() })
	for f := range m.files.All {
		switch merged, copied := copies[f.Name]; {
		case !redundant[f.Name]:
			if mayExpire && f.Expired > 0 && reached(f.Expired+m.policy.grace) {
				due = append(due, deletion{name: f.Name, expired: f})
			}
		case f.Empty():
			due = append(due, deletion{name: f.Name})
		// Delete a small backup file some time after it was copied into a merged file. But keep the files that follow
		// the newest full backup: the newest state then doesn't depend on one merged file.
		case copied && mayExpire && !st.restoresNewest(*f) && f.To.Seq <= st.Inventory.Seq &&
			reached(merged.Added+min(m.policy.grace, m.policy.every, maxCopyDelay)):
			due = append(due, deletion{name: f.Name, into: &merged})
		}
	}
	for _, id := range m.files.Catalogs[min(len(m.files.Catalogs), archive.KeptCatalogs):] {
		due = append(due, deletion{name: id.NameIn(m.series)})
	}
	return due
}

// deleteBatch is the number of backup files deleted between two checks of the settings and the named restore points.
const deleteBatch = 8 * parallelFiles

// deleteDue deletes the backup files that are due. A refused deletion is retried later, and is not an error, because a
// bucket may lock recent objects.
func (m *maintainer) deleteDue(ctx context.Context, due []deletion) (err error) {
	refused, deleted := map[string]backoff{}, map[string]bool{}
	due = slices.DeleteFunc(due, func(d deletion) bool {
		retry, ok := m.refused[d.name]
		if ok {
			refused[d.name] = retry
		}
		return !retry.over()
	})
	m.refused = refused
	m.markOnlyFull()
	began := time.Now()
	var fileErr error
	health := map[string]archive.Health{}
	for batch := range slices.Chunk(due, deleteBatch) {
		if time.Since(began) > stepTime {
			m.passWithin(0)
			break
		}
		if batch, err = m.checkMerged(ctx, batch, health); err != nil {
			break
		}
		var results []error
		results, err = m.deleteFiles(ctx, batch)
		for i, d := range batch {
			fileErr = cmp.Or(fileErr, m.noteDeletion(d, results[i]))
			deleted[d.name] = results[i] == nil
		}
		if err != nil {
			break
		}
	}
	m.files = m.files.Without(func(name string) bool { return deleted[name] })
	// Remove the damage reports after deleting the files. Otherwise the files would be reported again.
	return cmp.Or(err, fileErr, m.update(ctx, func(e *edit) {
		e.Damage = slices.DeleteFunc(e.Damage, func(d damage) bool { return deleted[d.Name] })
		e.Inventory.Locked = len(m.refused)
	}))
}

// checkMerged filters out unsafe deletions. A backup file that was merged into a larger one may be deleted only if the
// merged file is intact. The last check may be hours old, so checkMerged verifies that file again, and caches the
// result in the health map.
func (m *maintainer) checkMerged(
	ctx context.Context, due []deletion, health map[string]archive.Health,
) (safe []deletion, err error) {
	for _, d := range due {
		// Don't verify the merged file again when retrying a deletion. Retries can go on for weeks, and each read costs
		// money.
		if _, isRetry := m.refused[d.name]; d.into == nil || isRetry {
			safe = append(safe, d)
			continue
		}
		name := d.into.Name
		if health[name] == archive.Unchecked {
			health[name], err = archive.CheckHealth(ctx, m.target, m.series, *d.into)
			if health[name] == archive.Unchecked {
				return nil, err
			}
			if health[name].Bad() { // the next scrub reports the damage
				m.forgetHealth([]archive.File{*d.into})
				m.passWithin(minPassInterval)
			}
		}
		if !health[name].Bad() {
			safe = append(safe, d)
		}
	}
	return safe, nil
}

var errNotTried = errors.New("the file was not tried")

// deleteFiles deletes backup files, and returns the result for each. It first checks that this member is still the
// uploader, and that the settings and the named restore points are unchanged. It fails if the target is down.
func (m *maintainer) deleteFiles(ctx context.Context, files []deletion) ([]error, error) {
	results := slices.Repeat([]error{errNotTried}, len(files))
	return results, m.catalog.exclusive.do(ctx, func() error {
		if err := m.readIndex(ctx); err != nil {
			return err
		}
		if st := m.current(); st.Epoch != m.epoch || !slices.EqualFunc(st.allHolds(), m.holds, sameHold) {
			return errReplaced
		}
		return m.forEach(ctx, len(files), false, func(ctx context.Context, i int) error {
			results[i] = m.target.Delete(ctx, files[i].name)
			if results[i] != nil && !archive.ConcernsOneFile(ctx, m.target, m.series, results[i]) {
				return results[i]
			}
			return nil
		})
	})
}

// noteDeletion logs the result of deleting a backup file. It swallows permission errors and errNotTried, and returns
// any other error.
func (m *maintainer) noteDeletion(d deletion, err error) error {
	switch retry, again := m.refused[d.name]; {
	case errors.Is(err, errNotTried):
	case errors.Is(err, fs.ErrPermission):
		retry.failed(m.interval(), min(24*m.policy.every, 24*time.Hour))
		m.refused[d.name] = retry
		if d.expired != nil && !again {
			d.expired.Locked = true
			m.Log.Warn("the target refuses to delete an expired backup, which will be tried again", "file", d.name, "err", err)
		}
	case err != nil:
		return err
	default:
		delete(m.refused, d.name)
		if d.expired != nil {
			m.Log.Info("deleted an expired backup", "file", d.name, "bytes", d.expired.Size, "keep", m.policy.Keep)
		} else if d.into != nil {
			m.Log.Info("deleted a file of changes that was merged", "file", d.name, "into", path.Base(d.into.Name))
		} else {
			m.Log.Debug("deleted a file that a newer one has replaced", "file", d.name)
		}
	}
	return nil
}
