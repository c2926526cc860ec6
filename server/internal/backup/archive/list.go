package archive

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// pageFiles is the number of files that S3 lists in one response.
const pageFiles = 1000

// folders are the subfolders of a cluster's backups, in the order in which they must be listed while files are being
// written. Full backups come first, because the changes that precede a full backup may be uploaded after it. Merged
// files come last: a merged file is written before its source files are deleted, so a listing that misses the source
// files finds the merged one.
var folders = []string{"full", "changes", "merged"}

// ReadSeries lists a backup series, ignoring files whose names are not in muster's format. To keep the number of
// requests small, it reads a large folder's contents from the catalog and lists only newer files. See
// [Series.Complete].
func ReadSeries(ctx context.Context, t target.Target, name string) (*Series, error) {
	return ReadSeriesWith(ctx, t, name, Catalog{})
}

// ReadSeriesWith is like [ReadSeries], but if c.Exists reports true, it uses c instead of reading the stored catalog.
func ReadSeriesWith(ctx context.Context, t target.Target, name string, c Catalog) (*Series, error) {
	// Read the marker file only to check the format version. A restore doesn't need it, so ignore other errors.
	if _, err := readMarker(ctx, t, name); errors.Is(err, errNewerFormat) {
		return nil, err
	}
	var ids []CatalogID
	if !c.Exists() {
		page, err := t.ReadDir(ctx, path.Join(name, catalogFolder), "", pageFiles)
		if err != nil && !ConcernsOneFile(ctx, t, name, err) {
			return nil, err
		}
		ids = catalogsIn(name, page.Files)
		if c, err = ReadCatalog(ctx, t, name, ids); err != nil {
			return nil, err
		}
	}
	s := &Series{Name: name, Catalog: c, Catalogs: ids}
	return s.readFolders(ctx, t, c)
}

// readFolders returns s with a fresh listing of its backup files. For a large folder it lists only the newer files, and
// takes the older ones from the given catalog, which may be the zero value.
func (s *Series) readFolders(ctx context.Context, t target.Target, trusted Catalog) (*Series, error) {
	var files []target.File
	partial := false
	for _, folder := range folders {
		page, err := t.ReadDir(ctx, path.Join(s.Name, folder), "", pageFiles)
		if err == nil && page.More {
			older, after := trusted.olderFiles(s.Name, folder)
			files, partial = append(files, older...), partial || after != ""
			page, err = t.ReadDir(ctx, path.Join(s.Name, folder), after, 0)
		}
		if err != nil {
			return nil, err
		}
		files = append(files, page.Files...)
	}
	listed := newSeries(s.Name, files)
	listed.Catalogs, listed.Origin, listed.partial = s.Catalogs, s.Origin, partial
	listed.SetCatalog(s.Catalog)
	return listed, nil
}

// olderFiles uses the catalog to shorten the listing of a backup folder. It returns a cutoff name and the known files
// that sort before it; the caller lists only the rest. Names begin with a timestamp, so new files sort last. A file
// dated later than the catalog was named by a wrong clock, and is never used as the cutoff.
func (c Catalog) olderFiles(series, folder string) (older []target.File, after string) {
	var last time.Time
	files := c.files(series)
	for _, f := range files {
		if f.Full == (folder == "full") && f.Time.After(last) && !f.Time.After(c.Time) {
			last = f.Time
		}
	}
	if last.IsZero() {
		return nil, ""
	}
	folder = path.Join(series, folder)
	for _, f := range files {
		if path.Dir(f.Name) == folder && f.Time.Before(last) && f.Health != Missing {
			older = append(older, f.File)
		}
	}
	return older, path.Join(folder, last.UTC().Format(nameTime))
}

// Complete returns s with a full listing of its backup files. If [ReadSeries] has listed them all, it returns s itself.
func (s *Series) Complete(ctx context.Context, t target.Target) (*Series, error) {
	if !s.partial {
		return s, nil
	}
	return s.readFolders(ctx, t, Catalog{})
}

// ListSeries lists every file in a backup series, and fills in each file's status from catalog c. Listing a small
// series takes a single request.
func ListSeries(ctx context.Context, t target.Target, name string, c Catalog) (*Series, error) {
	files, err := t.List(ctx, name)
	if err != nil {
		return nil, err
	}
	s := newSeries(name, files)
	s.Catalogs = catalogsIn(name, files)
	s.SetCatalog(c)
	return s, nil
}

// FindFull returns the full backup with this name, with its size and tag. It doesn't list the whole folder.
func FindFull(ctx context.Context, t target.Target, name string) (f File, found bool, err error) {
	f, _, _ = ParseName(name)
	f.File, found, err = target.Find(ctx, t, name)
	f.Name = name
	return f, found, err
}

// ErrUnreadableSeries means that [FindSeries] can't read a folder whose name shows that it holds a cluster's backups.
var ErrUnreadableSeries = errors.New("a series can't be read")

// FindSeries returns the backups of each cluster on t, sorted by name. t may also be the folder of a single cluster. If
// some folders can't be read, it returns the others together with an error.
func FindSeries(ctx context.Context, t target.Target) ([]*Series, error) {
	return findSeries(ctx, t, func(string) bool { return true }, func(string, error) bool { return false })
}

// findSeries is like [FindSeries], but reads only the wanted folders, and leaves out the errors that are harmless.
func findSeries(
	ctx context.Context, t target.Target, wanted func(folder string) bool, harmless func(folder string, err error) bool,
) ([]*Series, error) {
	top, err := t.ReadDir(ctx, "", "", 0)
	if err != nil {
		return nil, err
	}
	names := slices.DeleteFunc(append([]string{""}, top.Folders...), func(name string) bool { return !mayBeSeries(name) || !wanted(name) })
	slices.Sort(names)
	found, errs := make([]*Series, len(names)), make([]error, len(names))
	var group errgroup.Group
	group.SetLimit(8)
	for i, name := range names {
		group.Go(func() error {
			page := top
			if name != "" {
				page, errs[i] = t.ReadDir(ctx, name, "", pageFiles)
			}
			if errs[i] == nil {
				found[i], errs[i] = readIfSeries(ctx, t, name, page)
			}
			if harmless(name, errs[i]) {
				errs[i] = nil
			} else if errs[i] != nil && hasSeriesName(name) {
				errs[i] = fmt.Errorf("%w: %w", ErrUnreadableSeries, errs[i])
			}
			return nil
		})
	}
	_ = group.Wait() // the errors are in errs
	return slices.DeleteFunc(found, func(s *Series) bool { return s == nil }), errors.Join(errs...)
}

// readIfSeries reads the backup series in the named folder, given the folder's listing. It returns nil if there is
// none.
func readIfSeries(ctx context.Context, t target.Target, name string, content target.Page) (*Series, error) {
	marked := slices.ContainsFunc(content.Files, func(f target.File) bool { return path.Base(f.Name) == markerName })
	if !marked && !slices.ContainsFunc(content.Folders, func(f string) bool { return slices.Contains(folders, path.Base(f)) }) {
		return nil, nil
	}
	s, err := ReadSeries(ctx, t, name)
	if err != nil || !marked && len(s.Fulls)+len(s.Changes) == 0 {
		return nil, err
	}
	if slices.ContainsFunc(content.Files, func(f target.File) bool { return path.Base(f.Name) == originName }) {
		if s.Origin, err = ReadOrigin(ctx, t, name); err != nil {
			return nil, err
		}
	}
	for _, folder := range content.Folders {
		if name != "" && mayBeSeries(path.Base(folder)) && (hasSeriesName(folder) || IsSeries(ctx, t, folder)) {
			s.Nested = append(s.Nested, folder)
		}
	}
	return s, nil
}

// mayBeSeries reports whether a folder with this name can hold a backup series.
func mayBeSeries(name string) bool {
	return name != "lost+found" && name != catalogFolder && !slices.Contains(folders, name)
}
