package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/etcd/target"
)

// Series is the backups of one cluster: a folder on the target.
type Series struct {
	Name    string // of the folder; empty if the target is the folder itself
	Fulls   []File // oldest first: sorted by To.Seq and Time
	Changes []File // sorted by From.Seq, To.Seq and Time

	omitted []File // the files of changes that Without has removed
}

// ReadSeries lists a series. It ignores files that muster has not named.
func ReadSeries(ctx context.Context, t target.Target, name string) (*Series, error) {
	found, err := listSeries(ctx, t, name, func(series string) bool { return series == name })
	if err != nil {
		return nil, err
	}
	return cmp.Or(found[name], &Series{Name: name}), nil
}

// FindSeries lists all series on a target, which may itself be the folder of one. They are sorted by name.
func FindSeries(ctx context.Context, t target.Target) ([]*Series, error) {
	found, err := listSeries(ctx, t, "", func(series string) bool { return !strings.Contains(series, "/") })
	if err != nil {
		return nil, err
	}
	return slices.SortedFunc(maps.Values(found), func(a, b *Series) int { return cmp.Compare(a.Name, b.Name) }), nil
}

// listSeries returns the wanted series in a folder, by name.
func listSeries(
	ctx context.Context, t target.Target, folder string, wanted func(series string) bool,
) (map[string]*Series, error) {
	files, err := t.List(ctx, folder)
	if err != nil {
		return nil, err
	}
	found := map[string]*Series{}
	for _, listed := range files {
		f, name, ok := ParseName(listed.Name)
		dir, base := path.Split(listed.Name)
		if base == markerName {
			name, ok = strings.TrimSuffix(dir, "/"), true
		}
		if !ok || !wanted(name) {
			continue
		}
		if found[name] == nil {
			found[name] = &Series{Name: name}
		}
		f.File = listed
		switch s := found[name]; {
		case base == markerName:
			if _, err := readMarker(ctx, t, name); err != nil {
				return nil, err
			}
		case f.Full:
			s.Fulls = append(s.Fulls, f)
		default:
			s.Changes = append(s.Changes, f)
		}
	}
	for _, s := range found {
		slices.SortFunc(s.Fulls, compareFiles)
		slices.SortFunc(s.Changes, compareFiles)
	}
	return found, nil
}

// compareFiles orders files by position before time, because a clock can be wrong.
func compareFiles(a, b File) int {
	if c := cmp.Or(cmp.Compare(a.From.Seq, b.From.Seq), cmp.Compare(a.To.Seq, b.To.Seq)); c != 0 {
		return c
	}
	return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Name, b.Name))
}

// Without returns a copy of s that lacks the files for whose names skip returns true.
func (s *Series) Without(skip func(name string) bool) *Series {
	out := &Series{Name: s.Name, omitted: slices.Clone(s.omitted)}
	for f := range s.files {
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

// files visits the full backups, and then the files of changes.
func (s *Series) files(yield func(*File) bool) {
	for _, files := range [][]File{s.Fulls, s.Changes} {
		for i := range files {
			if !yield(&files[i]) {
				return
			}
		}
	}
}

// markerName is the name of the file that marks the folder of a series.
const markerName = "muster-backup.txt"

const markerText = "format: %d\nid: %s\n" +
	"This folder holds the backups of a muster cluster. `muster restore --from` reads them.\n"

var markerFields = regexp.MustCompile(`^format: ([1-9][0-9]{0,8})\r?\n(?:id: ([0-9a-f]{32})\r?\n)?`)

// Mark makes sure that the series has its marker file, and returns the random ID in that file.
// Members that get different IDs don't share the target. A damaged marker is replaced, with a new ID.
func Mark(ctx context.Context, t target.Target, series string) (id string, err error) {
	if id, err = readMarker(ctx, t, series); id != "" || err != nil {
		return id, err
	}
	name, text := path.Join(series, markerName), fmt.Sprintf(markerText, formatVersion, randomHex(16))
	if err := t.Put(ctx, name, strings.NewReader(text), 0); err != nil {
		return "", err
	}
	// Another member may have written its marker meanwhile.
	if id, err = readMarker(ctx, t, series); id == "" && err == nil {
		err = fmt.Errorf("%s was written to %s, but can't be read back", name, t)
	}
	return id, err
}

// IsSeries reports whether a folder has a marker that this release can read.
func IsSeries(ctx context.Context, t target.Target, folder string) bool {
	id, _ := readMarker(ctx, t, folder)
	return id != ""
}

// readMarker returns the ID of a series, or "" if its marker is missing or damaged.
func readMarker(ctx context.Context, t target.Target, series string) (id string, err error) {
	name := path.Join(series, markerName)
	text, err := readStart(ctx, t, name, 1024)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	fields := markerFields.FindSubmatch(text)
	if err != nil || fields == nil {
		return "", err
	}
	if version, _ := strconv.Atoi(string(fields[1])); version > formatVersion {
		return "", newerFormat(name, version)
	}
	return string(fields[2]), nil
}

// readStart returns at most the first limit bytes of a file.
func readStart(ctx context.Context, t target.Target, name string, limit int64) ([]byte, error) {
	r, err := t.Open(ctx, name, 0)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}
