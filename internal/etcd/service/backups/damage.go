package backups

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/etcd/archive"
)

// damage is a report of damaged or missing files.
type damage struct {
	Name string `json:"name,omitempty"` // of the file; empty if it is unknown, or if there are many
	Tag  string `json:"tag,omitempty"`  // of the damaged file; empty if the file is missing
	// Wanted describes missing files whose names are unknown. The report is removed when the files are back.
	Wanted    wanted    `json:"wanted,omitzero"`
	Text      string    `json:"text"`
	Found     time.Time `json:"found"`
	Dismissed bool      `json:"dismissed,omitempty"`
}

// wanted describes files that a series should have: either by their number, or by the changes that they contain.
type wanted struct {
	Files   int       `json:"files,omitempty"` // number of files up to Time, except empty ones
	Time    time.Time `json:"time,omitzero"`
	After   uint64    `json:"after,omitempty"` // the changes with After < Seq <= Through
	Through uint64    `json:"through,omitempty"`
}

// isIn reports whether s has the wanted files.
func (w wanted) isIn(s *archive.Series) bool {
	return countFiles(s, w.Time) >= w.Files && lastReached(s, w.After) >= w.Through
}

// maxDamage limits the reports in the record. All further damage is merged into one report.
const maxDamage = 16

// addDamage adds or replaces a report. Newer restore points may need the damaged file, so a full backup is due.
func (r *record) addDamage(d damage) {
	if r.Uploaded != nil && r.Uploaded.Name == d.Name {
		r.Uploaded = nil
	}
	r.FullDue = true
	if len(r.Damage) >= maxDamage && (d.Name == "" || !r.isDamaged(d.Name)) {
		d = damage{Text: "more files are damaged or missing: " + d.Text, Found: d.Found}
	}
	r.Damage = slices.DeleteFunc(r.Damage, func(old damage) bool { return old.Name == d.Name && old.Wanted == d.Wanted })
	r.Damage = append(r.Damage, d)
}

// isDamaged reports whether the file with this name is reported as damaged or missing.
func (r *record) isDamaged(name string) bool {
	return slices.ContainsFunc(r.Damage, func(d damage) bool { return d.Name == name })
}

// openDamage returns the reports that no operator has dismissed.
func (r *record) openDamage() (open []damage) {
	for _, d := range r.Damage {
		if !d.Dismissed {
			open = append(open, d)
		}
	}
	return open
}

// inventory summarizes the files that the last scrub has found, so that the next uploader notices missing files too.
type inventory struct {
	Time  time.Time `json:"time"`
	Files int       `json:"files"` // number of files up to Time, except empty ones
	Seq   uint64    `json:"seq"`   // the next scrub checks that the changes after this position are present
}

// filesByName returns the files of s, except empty ones.
func filesByName(s *archive.Series) map[string]archive.File {
	files := map[string]archive.File{}
	for _, f := range slices.Concat(s.Fulls, s.Changes) {
		if !isEmpty(f) {
			files[f.Name] = f
		}
	}
	return files
}

// countFiles returns the number of files of s up to a time, except empty ones.
func countFiles(s *archive.Series, upTo time.Time) (n int) {
	for _, f := range slices.Concat(s.Fulls, s.Changes) {
		if !isEmpty(f) && !f.Time.After(upTo) {
			n++
		}
	}
	return n
}

// lastReached returns the highest Seq up to which s has all changes after seq.
func lastReached(s *archive.Series, seq uint64) uint64 {
	for _, f := range s.Changes {
		if f.From.Seq <= seq {
			seq = max(seq, f.To.Seq)
		}
	}
	return seq
}

// findMissing returns reports of files that should be in the series. st is the record from before the listing.
func (u *uploader) findMissing(st *state, series *archive.Series) (found []damage) {
	now, listed := u.Clock.Now(), filesByName(series)
	expected := slices.Collect(maps.Keys(u.files))
	if st.Verified != nil && !st.FullDue && st.Uploaded == nil && u.files[st.Verified.Name] == nil {
		expected = append(expected, st.Verified.Name)
	}
	missing := slices.DeleteFunc(expected, func(name string) bool { return listed[name].Name != "" })
	// Only a few files are reported by name, beginning with the newest full backup. The count below covers the others.
	slices.Sort(missing)
	slices.Reverse(missing)
	missing = missing[:min(len(missing), maxDamage/2)]
	for _, name := range missing {
		if !u.isDamaged(name) {
			found = append(found, damage{Name: name, Text: name + " is missing", Found: now})
		}
	}
	last := st.Inventory
	if n := last.Files - countFiles(series, last.Time); n > len(missing) {
		text := fmt.Sprintf("%d of the files from before %s are missing", n, formatTime(last.Time))
		found = append(found, damage{Wanted: wanted{Files: last.Files, Time: last.Time}, Text: text, Found: now})
	}
	if st.Shipped == nil {
		return found
	}
	if w := (wanted{After: last.Seq, Through: st.Shipped.Position.Seq}); !w.isIn(series) {
		text := "files with changes from before " + formatTime(st.Shipped.Time) + " are missing"
		found = append(found, damage{Wanted: w, Text: text, Found: now})
	}
	return found
}
