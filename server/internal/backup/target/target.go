// Package target stores the files of backups in a directory or in an S3 bucket. It knows nothing of
// their content.
package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Target is a place that holds files. Names are relative and have slashes. Its methods are safe for
// concurrent use. They return soon after ctx has ended, even if the disk or the server hangs, and fail
// by themselves if they make no progress for a while. Errors name the target and the likely cause.
// If the target refuses to read, replace or delete a file, the error wraps fs.ErrPermission or [ErrArchived].
type Target interface {
	// Put writes the contents of r to the named file. sizeHint is the estimated size, or 0 for a small file. The file
	// appears only once it is complete and durable. It never appears if reading r fails, but may still appear if the
	// target fails or ctx ends. Put does not interrupt a blocked Read, and does not use r after returning.
	Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error
	// Open reads a file from an offset on. If the file is missing, the error wraps fs.ErrNotExist.
	Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error)
	// List returns the completely written files at any depth below a folder, sorted by name. "" is the root. A missing
	// folder is empty. A missing target is an error that does not wrap fs.ErrNotExist.
	List(ctx context.Context, folder string) ([]File, error)
	// ReadDir lists the files and subfolders of a folder, starting after the given name. It returns up to limit
	// entries, or all if limit is 0. A missing folder is treated as in List. Up to 1000 entries usually cost one
	// request, but a server that does not sort by name has to list the whole folder.
	ReadDir(ctx context.Context, folder, after string, limit int) (Page, error)
	// Delete removes a file. It returns nil if the file doesn't exist.
	Delete(ctx context.Context, name string) error
	// Clean removes the temporary files or parts that interrupted calls of Put have left below a folder, if
	// they are older than age.
	Clean(ctx context.Context, folder string, age time.Duration) error
	// Close releases idle connections.
	Close()
	// String returns the location.
	String() string
}

// ErrArchived means that a file can't be read until it has been restored from an archive storage class.
var ErrArchived = errors.New("the file is in an archive storage class, and has to be restored in S3 first")

// File describes a file on a backup target.
type File struct {
	Name string `json:"name"` // relative to the target
	Size int64  `json:"size"`
	Tag  string `json:"tag"` // changes when the file is rewritten: its ETag or its time of modification
}

// Options configures [Open]. The zero value is valid.
type Options struct {
	// FS is the file system of a directory. Nil means that of the operating system.
	FS fsys.FS
	// Create makes Open create the directory and Folder if they are missing. Target's methods never create the
	// directory, so that backups don't go to the local disk when a volume is unmounted. Buckets are never created.
	Create bool
	// Folder names a folder that must exist in the directory. It detects an unmounted disk, whose mount point still
	// exists but lacks the folder. Buckets ignore Folder.
	Folder string
	// DataDir is the data directory of the member that writes the backups. The target must be outside it. If DataDir
	// is set, Put fails rather than fill a directory's disk.
	DataDir string
	// Unreserved, if not nil, returns the free bytes on the file system of DataDir, minus those that the member
	// reserves for its own data.
	Unreserved func() int64
	// Allowed lists the permitted targets. Open refuses any other before it reads or writes anything.
	Allowed *Allowlist
	// Wait, if not nil, makes ReadDir and file reads wait up to two minutes for an unavailable target. Waiting
	// goroutines call it with status messages for the user.
	Wait func(message string)
	// OnStall, if not nil, is called when an operation fails because the target didn't respond. It receives the error
	// before the operation returns.
	OnStall func(error)
}

// Open returns the backup target that c describes. It reads credentials from the environment and from files.
func Open(ctx context.Context, c Config, opt Options) (Target, error) {
	if err := cmp.Or(c.Check(), opt.Allowed.Check(c)); err != nil {
		return nil, err
	}
	open := openBucket
	if c.IsDirectory() {
		open = openDirectory
	}
	t, err := open(ctx, c, opt)
	if err != nil || opt.Wait == nil {
		return t, err
	}
	return Waiting(t, opt.Wait), nil
}

// Read returns up to limit bytes of a file, starting at offset.
func Read(ctx context.Context, t Target, name string, offset, limit int64) ([]byte, error) {
	r, err := t.Open(ctx, name, offset)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}

// Find returns the listing entry of one file, without listing the whole folder.
func Find(ctx context.Context, t Target, name string) (_ File, found bool, _ error) {
	folder, _ := path.Split(name)
	page, err := t.ReadDir(ctx, folder, name[:len(name)-1], 100)
	if i := slices.IndexFunc(page.Files, func(f File) bool { return f.Name == name }); i >= 0 && err == nil {
		return page.Files[i], true, nil
	}
	return File{}, false, err
}

// checkName returns an error unless name is a relative path that stays inside of a target on every system.
func checkName(name string) error {
	if name == "." || !fs.ValidPath(name) || strings.ContainsAny(name, "\\\x00") || !filepath.IsLocal(name) ||
		isTemporary(path.Base(name)) {
		return fmt.Errorf("%q is not a valid name for a file", name)
	}
	return nil
}

// folderPrefix returns the name prefix of the files in a folder: folder + "/", or "" for the root.
func folderPrefix(folder string) (string, error) {
	if folder == "" {
		return "", nil
	}
	folder = strings.TrimSuffix(folder, "/")
	return folder + "/", checkName(folder)
}

func compareNames(a, b File) int { return strings.Compare(a.Name, b.Name) }

// sortByName sorts files, and removes repeated names.
func sortByName(files []File) []File {
	slices.SortFunc(files, compareNames)
	return slices.CompactFunc(files, func(a, b File) bool { return a.Name == b.Name })
}

// checkRead returns an error if the arguments of [Target.Open] are invalid.
func checkRead(name string, offset int64) error {
	if offset < 0 {
		return fmt.Errorf("read %s: the offset %d is negative", name, offset)
	}
	return checkName(name)
}
