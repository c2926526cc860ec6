package backups

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
)

// Listing describes the backup files of a series.
type Listing struct {
	Target       string           `json:"target"`
	Series       string           `json:"series"`
	Windows      []archive.Window `json:"windows"` // without the damaged files
	Fulls        []Listed         `json:"fulls"`
	ChangeFiles  int              `json:"change_files"` // without those that a merged file contains
	ChangesBytes int64            `json:"changes_bytes"`
	Holds        []ListedHold     `json:"holds,omitempty"`
	Expired      Expiry           `json:"expired,omitzero"`
}

// Listed is a full backup in a [Listing].
type Listed struct {
	Name     string    `json:"name"`
	Time     time.Time `json:"time"`
	Revision int64     `json:"revision"`
	Bytes    int64     `json:"bytes"`
	Damaged  bool      `json:"damaged,omitempty"` // or unreadable
	Archived bool      `json:"archived,omitempty"`
	Expired  bool      `json:"expired,omitempty"`
	Locked   bool      `json:"locked,omitempty"` // the target refuses to delete the file
	// GraceLeft is how much longer backups must run before the file is deleted, if it has expired.
	GraceLeft time.Duration `json:"grace_left_ns,omitempty"`
}

// ListedHold is a named restore point in a [Listing].
type ListedHold struct {
	archive.Hold
	Damaged bool `json:"damaged,omitempty"` // files that it needs are damaged or missing
}

// Expiry summarizes backup files that have expired, or that would expire under new settings.
type Expiry struct {
	Fulls       int       `json:"fulls"`
	ChangeFiles int       `json:"change_files"`
	Bytes       int64     `json:"bytes"`
	Oldest      time.Time `json:"oldest"`
	Newest      time.Time `json:"newest"`
	// GraceLeft is how much longer backups must run before the first of the expired files is deleted.
	GraceLeft time.Duration `json:"grace_left_ns"`
}

// add counts f as a file awaiting deletion. left is its remaining grace period, measured in cluster uptime.
func (e *Expiry) add(f archive.File, left time.Duration) {
	if *e == (Expiry{}) {
		e.Oldest, e.GraceLeft = f.Time, left
	}
	if f.Time.Before(e.Oldest) {
		e.Oldest = f.Time
	}
	if f.Time.After(e.Newest) {
		e.Newest = f.Time
	}
	e.Bytes += f.Size
	e.GraceLeft = min(e.GraceLeft, left)
	if f.Full {
		e.Fulls++
	} else {
		e.ChangeFiles++
	}
}

// graceLeft returns how much longer the expired backup file f is kept, or the whole grace period if f has not expired.
func graceLeft(f archive.File, uptime, grace time.Duration) time.Duration {
	if f.Expired == 0 {
		return grace
	}
	return min(max(f.Expired+grace-uptime, 0), grace)
}

// NewListing returns a listing of the backup series s. A file is shown as damaged if s or the callback says so.
func NewListing(location string, s *archive.Series, damaged func(name string) bool) Listing {
	l := Listing{Target: location, Series: s.Name, Fulls: []Listed{}}
	usable, redundant := s.Usable().Without(damaged), s.Redundant()
	l.Windows = append([]archive.Window{}, usable.Windows()...)
	for f := range s.All {
		var left time.Duration
		if f.Expired > 0 {
			left = graceLeft(*f, s.Catalog.Uptime, s.Catalog.Grace)
			l.Expired.add(*f, left)
		}
		if f.Full {
			l.Fulls = append(l.Fulls, Listed{
				Name: f.Name, Time: f.Time, Revision: f.Revision, Bytes: f.Size,
				Damaged: damaged(f.Name) || f.Health.Bad(), Archived: f.Health == archive.Archived,
				Expired: f.Expired > 0, Locked: f.Locked, GraceLeft: left,
			})
		} else if !redundant[f.Name] {
			l.ChangeFiles, l.ChangesBytes = l.ChangeFiles+1, l.ChangesBytes+f.Size
		}
	}
	for _, h := range s.Catalog.Holds {
		l.Holds = append(l.Holds, ListedHold{h, usable.CheckMoment(h.Moment()) != nil})
	}
	return l
}

// Preview describes the files that would be deleted earlier if the new backup settings took effect.
type Preview struct {
	Expiry
	Listed []Listed `json:"full_backups"`
}

// NewPreview predicts how new settings would affect the backups in s, given the current status st. earlier lists the
// series that s continues. The names of files must be relative to their series.
func NewPreview(s *archive.Series, earlier []archive.Earlier, st Status, next Settings) (Preview, error) {
	p := Preview{Listed: []Listed{}}
	before, err := st.Settings.parse()
	after, nextErr := next.parse()
	if err = cmp.Or(err, nextErr); err != nil || st.LastFull == nil {
		return p, err
	}
	add := func(series string, unwanted func(archive.Keep) []archive.File) {
		anyway := namesOf(unwanted(before.keep))
		for _, f := range unwanted(after.keep) {
			if f.Health == archive.Missing || anyway[f.Name] && after.grace >= before.grace {
				continue
			}
			left := graceLeft(f, s.Catalog.Uptime, after.grace)
			p.add(f, left)
			if f.Full {
				p.Listed = append(p.Listed, Listed{
					Name: path.Join(series, f.Name), Time: f.Time, Revision: f.Revision, Bytes: f.Size,
					Expired: true, GraceLeft: left,
				})
			}
		}
	}
	for _, e := range slices.Backward(earlier) {
		if e.Foreign == "" {
			add(e.Name, func(k archive.Keep) []archive.File { return e.Unwanted(k, st.LastFull.Time, e.Catalog.Holds) })
		}
	}
	verified := strings.TrimPrefix(st.LastFull.Name, st.Series+"/")
	add(st.Series, func(k archive.Keep) []archive.File { return s.Unwanted(k, verified, st.CurrentHolds()) })
	return p, nil
}
