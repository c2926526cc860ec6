package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/etcd/archive"
)

// damage is a report of damaged or missing files.
type damage struct {
	Name      string    `json:"name,omitempty"` // empty if it is not known, or for many files
	Tag       string    `json:"tag,omitempty"`  // of the damaged file; empty if it is missing
	Text      string    `json:"text"`
	Found     time.Time `json:"found"`
	Dismissed bool      `json:"dismissed,omitempty"`
}

// maxDamage bounds the number of reports in the record.
const maxDamage = 16

// addDamage adds or replaces a report. The damage may be in the way of newer restore points, so a full backup is due.
func (r *record) addDamage(d damage) {
	if r.Uploaded != nil && r.Uploaded.Name == d.Name {
		r.Uploaded = nil
	}
	r.FullDue = true
	if len(r.Damage) >= maxDamage && !r.isDamaged(d.Name) {
		d = damage{Text: "more files are damaged or missing, such as this one: " + d.Text, Found: d.Found}
	}
	r.Damage = append(slices.DeleteFunc(r.Damage, func(old damage) bool { return old.Name == d.Name }), d)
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

// inventory is what the last scrub has found on the target. With it, the next uploader notices missing files too.
type inventory struct {
	Time  time.Time `json:"time"`
	Files int       `json:"files"` // number of files up to Time, except empty ones
	Seq   uint64    `json:"seq"`   // the changes after this position were not looked for yet
}

// knownFile is a file that this uploader has seen on the target.
type knownFile struct {
	archive.File
	read    time.Time // when it was last read back; zero: not by this uploader
	damaged bool
}

// isDamaged reports whether this or an earlier uploader has found a file damaged.
func (u *uploader) isDamaged(name string) bool {
	f := u.files[name]
	return f != nil && f.damaged || u.current().isDamaged(name)
}

// scrubInterval returns the time between two listings. It grows with the number of requests that one needs.
func (u *uploader) scrubInterval() time.Duration {
	return min(u.policy.every, 15*time.Second*time.Duration(1+len(u.files)/1000))
}

// scrub looks for missing and damaged files. It reads the files that are new or were rewritten, and of the
// others those that are due, or all.
func (u *uploader) scrub(ctx context.Context, all bool) error {
	before, began := u.current(), time.Now()
	series, err := u.list(ctx)
	if err != nil {
		return err
	}
	if st := u.current(); st.Marker != before.Marker {
		before = st
	}
	listed := map[string]archive.File{}
	for _, f := range slices.Concat(series.Fulls, series.Changes) {
		if !isEmpty(f) {
			listed[f.Name] = f
		}
	}
	found := u.findMissing(before, series, listed)
	repaired := map[string]bool{}
	due := u.dueFiles(before, listed, all)
	progress := func(int) {}
	if all {
		progress = u.progressOf("reading all files back")
	}
	for i, f := range due {
		progress(100 * i / len(due))
		_, err := archive.Check(ctx, u.target, f)
		damaged := errors.Is(err, archive.ErrDamaged) || errors.Is(err, fs.ErrNotExist)
		if err != nil && !damaged {
			return err
		}
		if damaged && !u.isDamaged(f.Name) {
			found = append(found, damage{Name: f.Name, Tag: f.Tag, Text: errorText(err), Found: began})
		}
		repaired[f.Name] = !damaged
		u.files[f.Name] = &knownFile{File: f, read: time.Now(), damaged: damaged}
	}
	err = u.update(ctx, func(e *edit) {
		e.Damage = slices.DeleteFunc(e.Damage, func(d damage) bool {
			_, exists := listed[d.Name] // a damaged file is reported until it expires
			return repaired[d.Name] || !exists && began.Sub(d.Found) > max(u.policy.keep.Window, time.Hour)
		})
		for _, d := range found {
			e.addDamage(d)
		}
		e.Inventory.Time, e.Inventory.Files = began, countFiles(listed, began)
		if before.Shipped != nil {
			e.Inventory.Seq = max(e.Inventory.Seq, before.Shipped.Position.Seq)
		}
	})
	if err != nil {
		for _, d := range found { // the next scrub finds them again
			if f := u.files[d.Name]; f != nil {
				f.damaged, f.Tag = false, ""
			}
		}
		return err
	}
	for _, d := range found[:min(len(found), maxDamage)] {
		u.Log.Error("a backup on the target is damaged or missing", "err", d.Text)
	}
	maps.DeleteFunc(u.files, func(name string, _ *knownFile) bool { return listed[name].Name == "" })
	u.scrubbed = time.Now()
	return nil
}

func countFiles(listed map[string]archive.File, upTo time.Time) (n int) {
	for _, f := range listed {
		if !f.Time.After(upTo) {
			n++
		}
	}
	return n
}

// findMissing returns reports of files that should be in the listing. st is the record from before the listing.
func (u *uploader) findMissing(st *state, series *archive.Series, listed map[string]archive.File) (found []damage) {
	expected, vanished := slices.Collect(maps.Keys(u.files)), 0
	if st.Verified != nil && !st.FullDue && st.Uploaded == nil && u.files[st.Verified.Name] == nil {
		expected = append(expected, st.Verified.Name)
	}
	slices.Sort(expected)
	for _, name := range slices.Backward(expected) {
		if _, exists := listed[name]; exists {
			continue
		}
		if vanished++; !u.isDamaged(name) {
			found = append(found, damage{Name: name, Text: name + " is missing", Found: time.Now()})
		}
	}
	if n := st.Inventory.Files - countFiles(listed, st.Inventory.Time); n > vanished {
		found = append(found, damage{Text: fmt.Sprintf("%d of the files from before %s are missing", n, formatTime(st.Inventory.Time)), Found: time.Now()})
	}
	reached := st.Inventory.Seq
	for _, f := range series.Changes {
		if f.From.Seq <= reached {
			reached = max(reached, f.To.Seq)
		}
	}
	if st.Shipped != nil && reached < st.Shipped.Position.Seq {
		found = append(found, damage{Text: "files with changes from before " + formatTime(st.Shipped.Time) + " are missing", Found: time.Now()})
	}
	return found
}

// These set how fast unchanged files are read again: all of them within a day, and a small target sooner.
const (
	scrubPeriod        = 24 * time.Hour
	scrubBytesPerSec   = 32 << 10
	scrubBytesPerEvery = 64 << 20 // in each period between two full backups
	scrubFileCost      = 64 << 10 // the least that a file counts for, because each needs a request
)

// dueFiles returns the listed files that are to be read now.
func (u *uploader) dueFiles(st *state, listed map[string]archive.File, all bool) (due []archive.File) {
	cost := func(f archive.File) float64 { return float64(max(f.Size, scrubFileCost)) }
	reported := map[string]string{}
	for _, d := range st.Damage {
		reported[d.Name] = d.Tag
	}
	var others []*knownFile
	var total float64
	for name, f := range listed {
		known := u.files[name]
		tag, isReported := reported[name]
		switch {
		case st.Uploaded != nil && name == st.Uploaded.Name: // verifyUploaded reads it
		case all, isReported && tag != f.Tag && (known == nil || known.Tag != f.Tag),
			known == nil && f.Time.After(st.Inventory.Time), known != nil && known.File.File != f.File:
			due = append(due, f)
		default:
			if known == nil {
				known = &knownFile{File: f}
				u.files[name] = known
			}
			others, total = append(others, known), total+cost(f)
		}
	}
	if !u.scrubbed.IsZero() {
		rate := max(total/scrubPeriod.Seconds(), scrubBytesPerSec, scrubBytesPerEvery/u.policy.every.Seconds())
		u.credit = min(u.credit+rate*time.Since(u.scrubbed).Seconds(), total)
	}
	slices.SortFunc(others, func(a, b *knownFile) int { return cmp.Or(a.read.Compare(b.read), a.Time.Compare(b.Time)) })
	for _, f := range others {
		if u.credit < cost(f.File) {
			break
		}
		due, u.credit = append(due, f.File), u.credit-cost(f.File)
	}
	return due
}
