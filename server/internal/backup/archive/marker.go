package archive

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/musterhq/muster/server/internal/backup/target"
)

// markerName is the name of the file that marks the folder of a backup series.
const markerName = "muster-backup.txt"

const markerText = "format: %d\nid: %s\n" +
	"This folder holds the backups of a muster cluster. `muster restore --from` reads them.\n"

var markerFields = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^format: ([1-9][0-9]{0,8})\r?\n(?:id: ([0-9a-f]{32})\r?\n)?`)
})

// Mark makes sure that the folder of a backup series has its marker file, which identifies the folder by a random ID,
// and returns that ID. If two members get different IDs, the same path leads them to different storage, such as their
// local disks. A damaged marker file is replaced, with a new ID.
func Mark(ctx context.Context, t target.Target, series string) (id string, err error) {
	if id, err = readMarker(ctx, t, series); id != "" || err != nil {
		return id, err
	}
	name, text := path.Join(series, markerName), fmt.Sprintf(markerText, formatVersion, randomHex(16))
	if err := t.Put(ctx, name, strings.NewReader(text), 0); err != nil {
		return "", err
	}
	// Read the marker file back, because another member may have written its own meanwhile.
	if id, err = readMarker(ctx, t, series); id == "" && err == nil {
		err = fmt.Errorf("%s was written to %s, but can't be read back", name, t)
	}
	return id, err
}

// IsSeries reports whether a folder holds a backup series whose marker file this release can read.
func IsSeries(ctx context.Context, t target.Target, folder string) bool {
	id, _ := readMarker(ctx, t, folder)
	return id != ""
}

// readMarker returns the random ID of a backup series from the marker file in its folder (see [Mark]), or "" if that
// file is missing or damaged.
func readMarker(ctx context.Context, t target.Target, series string) (id string, err error) {
	name := path.Join(series, markerName)
	text, err := target.Read(ctx, t, name, 0, 1024)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	fields := markerFields().FindSubmatch(text)
	if err != nil || fields == nil {
		return "", err
	}
	if version, _ := strconv.Atoi(string(fields[1])); version > formatVersion {
		return "", newerFormat(name, version)
	}
	return string(fields[2]), nil
}
