package backups

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// damage is a report of damaged or missing backup files.
type damage struct {
	Name string `json:"name,omitempty"` // of the file; empty if it is unknown, or if there are many
	Tag  string `json:"tag,omitempty"`  // of the damaged file; empty if the file is missing
	// Wanted describes missing backup files whose names are unknown. The report is removed when the files are back.
	Wanted    wanted    `json:"wanted,omitzero"`
	Others    bool      `json:"others,omitempty"` // the report stands for files beyond maxDamage
	Text      string    `json:"text"`
	Found     time.Time `json:"found"`
	Dismissed bool      `json:"dismissed,omitempty"`
}

// wanted is the range of journal entries, After < Seq <= Through, whose backup files are missing.
type wanted struct {
	After   uint64 `json:"after,omitempty"`
	Through uint64 `json:"through,omitempty"`
}

// isIn reports whether the files in series s cover the whole range w.
func (w wanted) isIn(s *archive.Series) bool { return lastReached(s, w.After) >= w.Through }

// maxDamage limits the replicated reports of damaged backup files. All further damage is merged into one report.
const maxDamage = 16

// addDamage adds or replaces a report of a damaged backup file. Newer restore points may need the damaged file, so a
// full backup is due.
func (r *backupRecord) addDamage(d damage) {
	if r.Uploaded != nil && r.Uploaded.Name == d.Name {
		r.Uploaded = nil
	}
	r.FullDue = true
	if len(r.Damage) >= maxDamage && (d.Name == "" || !r.isDamaged(d.Name)) {
		d = damage{Others: d.Name != "", Text: "more files are damaged or missing: " + d.Text, Found: d.Found}
	}
	r.Damage = slices.DeleteFunc(r.Damage, func(old damage) bool { return old.Name == d.Name && old.Wanted == d.Wanted })
	r.Damage = append(r.Damage, d)
}

// isDamaged reports whether the backup file with this name is reported as damaged or missing.
func (r *backupRecord) isDamaged(name string) bool {
	return slices.ContainsFunc(r.Damage, func(d damage) bool { return d.Name == name })
}

// openDamage returns the reports of damaged backup files that no operator has dismissed.
func (r *backupRecord) openDamage() (open []damage) {
	for _, d := range r.Damage {
		if !d.Dismissed {
			open = append(open, d)
		}
	}
	return open
}

// inventory summarizes the last check (scrub) of the files on the backup target.
type inventory struct {
	Time time.Time `json:"time"`
	Seq  uint64    `json:"seq"` // the next scrub checks that the changes after this position are present

	Archived int `json:"archived,omitempty"` // number of files in an archive storage class
	Locked   int `json:"locked,omitempty"`   // number of files that the target refuses to delete
}

// lastReached follows the incremental backups in s from seq, and returns the last sequence number before any gap.
func lastReached(s *archive.Series, seq uint64) uint64 {
	for _, f := range s.Changes {
		if f.From.Seq <= seq {
			seq = max(seq, f.To.Seq)
		}
	}
	return seq
}

// findMissing returns reports of backup files that have disappeared since the files were last checked. st must be the
// replicated backup state from before the files were listed.
func (m *maintainer) findMissing(st *state) (found []damage) {
	if len(m.files.Missing) > 0 {
		// Ignore missing files that have expired. A lifecycle rule may have deleted them.
		unwanted := namesOf(m.unwanted(st))
		m.files.Missing = slices.DeleteFunc(m.files.Missing, func(f archive.File) bool { return unwanted[f.Name] })
	}
	if v := st.Verified; v != nil && !st.FullDue && st.Uploaded == nil && !st.isDamaged(v.Name) {
		if f, _, ok := archive.ParseName(v.Name); ok && !namesOf(slices.Concat(m.files.Fulls, m.files.Missing))[v.Name] {
			m.files.Missing = slices.Insert(m.files.Missing, 0, f)
		}
	}
	if st.Shipped != nil {
		if w := (wanted{After: st.Inventory.Seq, Through: st.Shipped.Position.Seq}); !w.isIn(m.files) {
			text := "files with changes from before " + formatTime(st.Shipped.Time) + " are missing"
			found = append(found, damage{Wanted: w, Text: text, Found: m.listed})
		}
	}
	for _, f := range m.files.Missing {
		if !f.Health.Bad() && !st.isDamaged(f.Name) {
			found = append(found, damage{Name: f.Name, Text: f.Name + " is missing", Found: m.listed})
		}
	}
	return found
}

// report records the outcome of checking the backup files in the replicated state. It adds newly found damage, and
// drops damage reports that no longer apply. The state passed in must have been read before the files were listed.
func (m *maintainer) report(ctx context.Context, before *state, found []damage, intact map[string]bool) error {
	listed, redundant := map[string]bool{}, m.files.Redundant()
	anyBad, archived := len(m.files.Missing) > 0, 0
	for f := range m.files.All {
		listed[f.Name] = true
		anyBad = anyBad || f.Health.Bad()
		if f.Health == archive.Archived {
			archived++
		}
	}
	ended := func(d damage) bool {
		repaired := intact[d.Name] || redundant[d.Name] || d.Others && !anyBad || d.Wanted != (wanted{}) && d.Wanted.isIn(m.files)
		// A damaged file is reported until it is deleted, and a missing file until its changes would have expired.
		old := m.listed.Sub(d.Found) > max(m.policy.keep.Window, time.Hour)
		stillBad := listed[d.Name] || d.Others && anyBad
		return repaired || old && !stillBad
	}
	err := m.update(ctx, func(e *edit) {
		e.checkHolds(m.files, before.Holds)
		e.Damage = slices.DeleteFunc(e.Damage, ended)
		for _, d := range found {
			e.addDamage(d)
			e.Inventory.Seq = max(e.Inventory.Seq, d.Wanted.Through)
		}
		e.Inventory.Time, e.Inventory.Archived, e.Uptime = m.listed, archived, m.catalog.uptime()
	})
	if err != nil {
		return err
	}
	for _, d := range found[:min(len(found), maxDamage)] {
		m.Log.Error("a backup on the target is damaged or missing", "err", d.Text)
	}
	if m.current().openDamage() == nil { // the operator has accepted the loss
		m.files.Missing = nil
	}
	for i := range m.files.Missing {
		m.files.Missing[i].Health = archive.Missing
	}
	return nil
}
