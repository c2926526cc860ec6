package archive

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// Series is the backups of one cluster: a folder on the target.
type Series struct {
	Name    string // of the folder; empty if the target is the folder itself
	Fulls   []File // oldest first: sorted by To.Seq and Time
	Changes []File // sorted by From.Seq, To.Seq and Time

	Catalog  Catalog     // the source of the files' states
	Catalogs []CatalogID // the catalogs on the target, the newest first
	Missing  []File      // the files that Catalog keeps, but the target lacks

	Origin *Origin  // nil if the series has none; only FindSeries and FindLineage set it
	Nested []string // folders of other series in this one's folder; only FindSeries and FindLineage set it, if Name is not empty

	partial bool   // some files come from the catalog, and not from a listing
	omitted []File // the files of changes that Without has removed
}

// newSeries returns the named backup series. It ignores the listed files that don't belong to that series.
func newSeries(name string, listed []target.File) *Series {
	files := make([]File, 0, len(listed))
	for _, l := range listed {
		if f, series, ok := ParseName(l.Name); ok && series == name {
			f.File = l
			files = append(files, f)
		}
	}
	s := &Series{Name: name}
	s.Add(files...)
	return s
}

// Add adds backup files to s.
func (s *Series) Add(files ...File) {
	for _, f := range files {
		if f.Full {
			s.Fulls = append(s.Fulls, f)
		} else {
			s.Changes = append(s.Changes, f)
		}
	}
	slices.SortFunc(s.Fulls, compareFiles)
	slices.SortFunc(s.Changes, compareFiles)
}

// withMissing returns a copy of s that also lists the files in s.Missing, as if they still existed.
func (s *Series) withMissing() *Series {
	out, missing := s.Without(nil), slices.Clone(s.Missing)
	for i := range missing {
		missing[i].Health = Missing
	}
	out.Add(missing...)
	out.Missing = nil
	return out
}

// compareFiles orders backup files by their position in the store's history. Their timestamps only break ties, because
// a clock can be wrong.
func compareFiles(a, b File) int {
	if c := cmp.Or(cmp.Compare(a.From.Seq, b.From.Seq), cmp.Compare(a.To.Seq, b.To.Seq)); c != 0 {
		return c
	}
	return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Name, b.Name))
}

// Without returns a copy of s, omitting each backup file for which skip(name) is true.
func (s *Series) Without(skip func(name string) bool) *Series {
	out := new(*s)
	out.Fulls, out.Changes, out.omitted = nil, nil, slices.Clone(s.omitted)
	for f := range s.All {
		switch skipped := skip != nil && skip(f.Name); {
		case !skipped && f.Full:
			out.Fulls = append(out.Fulls, *f)
		case !skipped:
			out.Changes = append(out.Changes, *f)
		case !f.Full:
			out.omitted = append(out.omitted, *f)
		}
	}
	return out
}

// Usable returns a copy of s without the backup files whose state says that they may be lost.
func (s *Series) Usable() *Series {
	bad := map[string]bool{}
	for f := range s.All {
		bad[f.Name] = f.Health.Bad()
	}
	return s.Without(func(name string) bool { return bad[name] })
}

// All visits the full backups, and then the files of changes.
func (s *Series) All(yield func(*File) bool) {
	for _, files := range [][]File{s.Fulls, s.Changes} {
		for i := range files {
			if !yield(&files[i]) {
				return
			}
		}
	}
}
