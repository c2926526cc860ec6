package backups

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/etcd/archive"
)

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

// scrubInterval returns the time between two scrubs. It grows with the number of files, because S3 lists
// only 1000 files per request.
func (u *uploader) scrubInterval() time.Duration {
	return min(u.policy.every, 15*time.Second*time.Duration(1+len(u.files)/1000))
}

// scrub looks for missing and damaged files. It reads all new and rewritten files, and some of the unchanged
// ones. If all is set, it reads every file. It returns the listing that it has checked.
func (u *uploader) scrub(ctx context.Context, all bool) (*archive.Series, error) {
	before, began := u.current(), u.Clock.Now()
	series, err := u.listExpecting(ctx, func(s *archive.Series) bool { return len(u.findMissing(before, s)) == 0 })
	if err != nil {
		return nil, err
	}
	if st := u.current(); st.Marker != before.Marker { // list may have reset the inventory
		before = st
	}
	listed, found := filesByName(series), u.findMissing(before, series)
	repaired := map[string]bool{}
	due := u.dueFiles(before, listed, all)
	progress := func(int) {}
	if all {
		progress = u.beginWork("reading all files back")
	}
	for i, f := range due {
		progress(100 * i / len(due))
		_, err := archive.Check(ctx, u.target, f)
		damaged := errors.Is(err, archive.ErrDamaged) || errors.Is(err, fs.ErrNotExist)
		if err != nil && !damaged {
			return nil, err
		}
		if damaged && !u.isDamaged(f.Name) {
			found = append(found, damage{Name: f.Name, Tag: f.Tag, Text: errorText(err), Found: began})
		}
		repaired[f.Name] = !damaged
		u.files[f.Name] = &knownFile{File: f, read: time.Now(), damaged: damaged}
	}
	err = u.update(ctx, func(e *edit) {
		e.Damage = slices.DeleteFunc(e.Damage, func(d damage) bool {
			if repaired[d.Name] || d.Wanted != (wanted{}) && d.Wanted.isIn(series) {
				return true
			}
			_, exists := listed[d.Name] // a damaged file is reported until it expires
			return !exists && began.Sub(d.Found) > max(u.policy.keep.Window, time.Hour)
		})
		for _, d := range found {
			e.addDamage(d)
		}
		e.Inventory.Time, e.Inventory.Files = began, countFiles(series, began)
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
		return nil, err
	}
	for _, d := range found[:min(len(found), maxDamage)] {
		u.Log.Error("a backup on the target is damaged or missing", "err", d.Text)
	}
	maps.DeleteFunc(u.files, func(name string, _ *knownFile) bool { return listed[name].Name == "" })
	u.scrubbed = time.Now()
	return series, nil
}

// These set how fast unchanged files are read again. All files are read within scrubPeriod. The two minimum
// rates make that sooner on a small target.
const (
	scrubPeriod        = 24 * time.Hour
	scrubBytesPerSec   = 32 << 10
	scrubBytesPerEvery = 64 << 20 // in each period between two full backups
	scrubFileCost      = 64 << 10 // a smaller file counts as this many bytes, because each file needs a request
)

// dueFiles returns the listed files that the scrub should read now. It adds the others to u.files.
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
		isNew := known == nil && f.Time.After(st.Inventory.Time)
		rewritten := known != nil && known.File.File != f.File
		mayBeRepaired := isReported && tag != f.Tag && (known == nil || known.Tag != f.Tag)
		switch {
		case st.Uploaded != nil && name == st.Uploaded.Name: // verifyUploaded reads it
		case all, isNew, rewritten, mayBeRepaired:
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
		u.rereadBudget = min(u.rereadBudget+rate*time.Since(u.scrubbed).Seconds(), total)
	}
	slices.SortFunc(others, func(a, b *knownFile) int { return cmp.Or(a.read.Compare(b.read), a.Time.Compare(b.Time)) })
	for _, f := range others {
		if u.rereadBudget < cost(f.File) {
			break
		}
		due, u.rereadBudget = append(due, f.File), u.rereadBudget-cost(f.File)
	}
	return due
}
