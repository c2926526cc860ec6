package datadir

import (
	"cmp"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"

	"github.com/musterhq/muster/internal/storage/fsys"
)

const (
	maxFormat   = 3        // highest format version that this build reads
	maxDocument = 16 << 20 // size limit of a file in bytes
)

// document is the JSON envelope of a metadata file, such as the identity file. The
// package documentation describes the format.
type document struct {
	Format int             `json:"format"`
	CRC32C string          `json:"crc32c"`
	Body   json.RawMessage `json:"body"`
}

// sum returns the checksum of a metadata file. The checksum covers the format version, so
// that a damaged version number is not mistaken for a newer format.
func sum(format int, body []byte) string {
	covered := append(fmt.Appendf(nil, "%d ", format), body...)
	return fmt.Sprintf("%08x", crc32.Checksum(covered, crc32.MakeTable(crc32.Castagnoli)))
}

// versioned is a value that chooses the format version of its file. Other values are
// stored with version 1.
type versioned interface{ Format() int }

func encode(v any) ([]byte, error) {
	format := 1
	if v, ok := v.(versioned); ok {
		format = v.Format()
	}
	body, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(document{Format: format, CRC32C: sum(format, body), Body: body})
	if err == nil && len(b) >= maxDocument {
		err = fmt.Errorf("%d bytes exceed the limit of %d", len(b), maxDocument)
	}
	return append(b, '\n'), err
}

// decode decodes the content b of a file into v. path is used in errors.
func decode(path string, b []byte, v any) error {
	var d document
	bad := func(reason string) error { return damaged(path, fmt.Sprintf("bytes 0 to %d: %s", len(b), reason)) }
	if err := json.Unmarshal(b, &d); err != nil {
		return bad("invalid JSON: " + err.Error())
	}
	if d.CRC32C != sum(d.Format, d.Body) {
		return bad("its checksum does not match")
	}
	// Don't report a newer format as ErrDamaged, or a repair would replace an intact file of a newer release.
	if d.Format > maxFormat {
		return fmt.Errorf("%s has format %d, written by a newer muster; this build reads %d", path, d.Format, maxFormat)
	}
	if d.Format < 1 {
		return bad(fmt.Sprintf("format %d", d.Format))
	}
	if err := json.Unmarshal(d.Body, v); err != nil {
		return bad(err.Error())
	}
	return nil
}

// replace replaces the content of a file, which is durable on return. After a crash,
// the file has either the old or the new content. If the disk is full and room is not
// nil, replace waits.
func replace(fs fsys.FS, room *fsys.Room, dir, name string, b []byte) error {
	path := filepath.Join(dir, name)
	tmp := path + tmpSuffix
	// Sync the content before the rename, or a crash could leave an empty file under the final name.
	if err := write(fs, room, tmp, b); err != nil {
		return err
	}
	if err := room.Retry(func() error { return fs.Rename(tmp, path) }); err != nil {
		return err
	}
	// Sync the directory, or a crash could bring back the old file after peers have been told of the new state.
	return fsys.SyncDir(fs, dir)
}

// write creates a file and syncs it. It does not sync the directory.
func write(fs fsys.FS, room *fsys.Room, path string, b []byte) error {
	var f fsys.File
	err := room.Retry(func() (err error) {
		if f, err = fs.Create(path); err != nil {
			return err
		}
		if _, err = f.Write(b); err != nil {
			_ = f.Close()
		}
		return err
	})
	if err != nil {
		return err
	}
	// The sync is outside the retry: after a failed fsync, a second one can succeed although the data is lost.
	return cmp.Or(f.Sync(), f.Close())
}

// readAll reads a file. It returns [ErrDamaged] if the file is unreadable or exceeds maxDocument.
func readAll(fs fsys.FS, path string) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxDocument+1))
	if fsys.IsLost(err) {
		err = damaged(path, err.Error())
	}
	if err == nil && len(b) > maxDocument {
		err = damaged(path, fmt.Sprintf("more than %d bytes", maxDocument))
	}
	return b, err
}
