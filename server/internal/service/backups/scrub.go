package backups

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// scrub looks for missing and damaged backup files. It reads every new or rewritten file and some unchanged ones, or
// every file if all is set. It returns an error only if the backup target or the cluster fails.
func (m *maintainer) scrub(ctx context.Context, all bool) error {
	before := m.current()
	m.listed = m.Clock.Now()
	err := m.allowingLag(ctx, func() (complete bool, err error) {
		files, err := archive.ListSeries(ctx, m.target, m.series, m.catalog.current())
		if err != nil {
			return false, err
		}
		m.files = files
		return len(m.findMissing(before)) == 0, nil
	})
	if err == nil {
		err = m.checkSeries(ctx, m.files)
	}
	if err != nil {
		return err
	}
	if st := m.current(); st.Marker != before.Marker { // checkSeries may have reset the inventory
		before = st
	}
	m.setKnownStates(m.current())
	if !m.files.Catalog.Exists() {
		m.updateCatalog(ctx) // commands list faster with a catalog, and the next steps may take long
	}
	found, intact, readErr := m.readBack(ctx, m.dueFiles(all), all)
	if err := m.report(ctx, before, append(m.findMissing(before), found...), intact); err != nil {
		return err // the states are discarded, so the next scrub finds the same damage
	}
	if readErr != nil {
		m.catalog.setFiles(m.files, m.listed)
		return readErr
	}
	// Upload the catalog (the list of backup files) before advancing Inventory.Seq, which records how far the files
	// have been checked. A member that takes over the uploads needs the catalog to know which files must exist.
	m.updateCatalog(ctx)
	if before.Shipped == nil {
		return nil
	}
	return m.update(ctx, func(e *edit) { e.Inventory.Seq = max(e.Inventory.Seq, before.Shipped.Position.Seq) })
}

// setKnownStates marks newly listed backup files as intact without reading them, if the replicated backup state st
// shows that they have been verified before.
func (m *maintainer) setKnownStates(st *state) {
	for f := range m.files.All {
		if f.State != (archive.State{}) {
			continue
		}
		f.OnlyFull = f.Full && m.policy.maxLoss == 0
		if st.Verified != nil && f.Name == st.Verified.Name && f.Tag == st.Verified.Tag && !st.isDamaged(f.Name) {
			f.Health, f.Checked = archive.Intact, m.catalog.uptime()
		}
	}
}

// readBack verifies backup files by reading them, and records each file's health. It returns the newly found damage,
// and the names of the intact files.
func (m *maintainer) readBack(
	ctx context.Context, files []*archive.File, all bool,
) (found []damage, intact map[string]bool, err error) {
	progress := func(int) {}
	if all {
		progress = m.jobWork.begin("reading all files back")
	}
	health, causes := make([]archive.Health, len(files)), make([]error, len(files))
	err = m.forEach(ctx, len(files), !all, func(ctx context.Context, i int) error {
		progress(100 * i / len(files))
		health[i], causes[i] = archive.CheckHealth(ctx, m.target, m.series, *files[i])
		if health[i] == archive.Unchecked {
			return causes[i]
		}
		return nil
	})
	st, now := m.current(), m.catalog.uptime()
	intact = map[string]bool{}
	for i, f := range files {
		switch {
		case health[i] == archive.Unchecked:
			continue
		case health[i] == archive.Intact:
			intact[f.Name] = true
			if f.Merged {
				f.Added = cmp.Or(f.Added, now)
			}
		case st.isDamaged(f.Name) || f.Expired > 0:
		case f.Health.Bad() && st.isDamaged(""): // the report without a name stands for many files
		case health[i].Bad() || st.restoresNewest(*f):
			found = append(found, damage{Name: f.Name, Tag: f.Tag, Text: errorText(causes[i]), Found: m.listed})
		}
		f.Health, f.Checked = health[i], now
	}
	return found, intact, err
}

// restoresNewest reports whether a restore of the newest state would read f.
func (r *backupRecord) restoresNewest(f archive.File) bool {
	return r.Verified != nil && (f.Name == r.Verified.Name || f.To.Seq > r.Verified.Position.Seq)
}

// minFileCost is the minimum number of bytes that a backup file counts against the scrub's rate limit, because even a
// tiny file costs a request.
const minFileCost = 64 << 10

// rereadRate returns the rate, in bytes per second, at which to reverify backups of the given total size. A full pass
// takes a day for a directory, but a month for a bucket, which charges for downloads and has its own checksums. A
// minimum rate makes passes over small backups shorter.
func (p policy) rereadRate(total float64) float64 {
	const day = 24 * 60 * 60
	if p.IsDirectory() {
		return max(total/day, 32<<10, (64<<20)/p.every.Seconds())
	}
	return max(total/(30*day), (512<<10)/p.every.Seconds())
}

// dueFiles returns the backup files that should now be read to check for damage.
func (m *maintainer) dueFiles(all bool) (due []*archive.File) {
	cost := func(f *archive.File) float64 { return float64(max(f.Size, minFileCost)) }
	st, redundant := m.current(), m.files.Redundant()
	var others, unreadable []*archive.File
	var total float64
	for f := range m.files.All {
		switch {
		case f.Empty(), redundant[f.Name]:
		case st.Uploaded != nil && f.Name == st.Uploaded.Name: // verifyUploaded reads it
		case all, f.Health == archive.Unchecked:
			due = append(due, f)
		case f.Expired > 0:
		case f.Health == archive.Unreadable && st.openDamage() != nil:
			unreadable = append(unreadable, f)
		default:
			others, total = append(others, f), total+cost(f)
		}
	}
	if !m.scrubbed.IsZero() {
		m.rereadBudget = min(m.rereadBudget+m.policy.rereadRate(total)*time.Since(m.scrubbed).Seconds(), total)
	}
	m.scrubbed = time.Now()
	leastRecent := func(a, b *archive.File) int { return cmp.Or(cmp.Compare(a.Checked, b.Checked), a.Time.Compare(b.Time)) }
	slices.SortFunc(others, leastRecent)
	slices.SortFunc(unreadable, leastRecent)
	for _, f := range others {
		if m.rereadBudget < cost(f) {
			break
		}
		due, m.rereadBudget = append(due, f), m.rereadBudget-cost(f)
	}
	return append(due, unreadable...)
}
