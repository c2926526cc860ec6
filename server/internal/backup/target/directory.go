package target

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// ErrNoDirectory means that the directory of a target doesn't exist.
var ErrNoDirectory = errors.New("the directory does not exist: create it, or mount its disk")

var temporaryPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^\.muster-[A-Z2-7]{26,}\.tmp$`)
})

func temporaryName() string { return ".muster-" + rand.Text() + ".tmp" }

func isTemporary(base string) bool { return temporaryPattern().MatchString(base) }

// directory is a backup target in a directory.
type directory struct {
	Options        // FS is not nil
	root    string // absolute
	disk    disk
	opened  fs.FileInfo // identifies the directory that was at root during Open; nil until then
}

func openDirectory(ctx context.Context, c Config, opt Options) (Target, error) {
	root, err := filepath.Abs(c.Directory())
	if err != nil {
		return nil, fmt.Errorf("target %s: %w", c.Directory(), err)
	}
	if _, err := folderPrefix(opt.Folder); err != nil {
		return nil, fmt.Errorf("target %s: %w", root, err)
	}
	opt.FS = cmp.Or(opt.FS, fsys.OS)
	d := &directory{Options: opt, root: root, disk: newDisk(root)}
	err = d.disk.run(ctx, func(func() error) error {
		if d.DataDir != "" && isInside(root, d.DataDir) {
			return fmt.Errorf("the directory is inside of the data directory %s, and would be lost with it", d.DataDir)
		}
		dir := d.path(d.Folder)
		if err := cmp.Or(opt.Allowed.checkLinks(root), opt.Allowed.checkLinks(dir)); err != nil {
			return err
		}
		if _, err := d.FS.Stat(dir); opt.Create && errors.Is(err, fs.ErrNotExist) {
			if err := d.FS.MkdirAll(dir, 0o700); err != nil {
				return err
			}
			if err := fsys.SyncAncestors(d.FS, dir); err != nil {
				return err
			}
		}
		info, statErr := d.FS.Stat(root)
		err := cmp.Or(d.checkRoot(), statErr)
		d.opened = info
		return err
	})
	if err != nil {
		return nil, d.wrap(err)
	}
	return d, nil
}

// isInside reports whether the absolute path is dir or lies below it, following symbolic links. Neither has to exist.
func isInside(path, dir string) bool {
	dir, err := filepath.Abs(dir)
	return err == nil && isBelow(resolveLinks(path), resolveLinks(dir))
}

// isBelow is like isInside, but compares the paths lexically.
func isBelow(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// resolveLinks resolves the symbolic links in the part of a path that exists.
func resolveLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolveLinks(parent), filepath.Base(path))
	}
	return path
}

// checkRoot returns an error if the backup directory or its subfolder d.Folder is missing, which suggests an unmounted
// disk. The error does not wrap fs.ErrNotExist.
func (d *directory) checkRoot() error {
	info, err := d.FS.Stat(d.root)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return unavailable{ErrNoDirectory}
	case err == nil && !info.IsDir():
		return errors.New("it is a file, not a directory")
	case err != nil || d.Folder == "" && fsys.SameFile(info, d.opened):
		return err
	case d.Folder == "":
		if names, err := d.FS.List(d.root); d.opened != nil && d.Wait != nil && err == nil && len(names) == 0 {
			return unavailable{errors.New("the directory was replaced by an empty one: mount its disk")}
		}
		return nil
	}
	if _, err = d.FS.Stat(d.path(d.Folder)); errors.Is(err, fs.ErrNotExist) {
		return unavailable{fmt.Errorf("the folder %s is missing: mount its disk, or create the folder again if its files are lost",
			d.Folder)}
	}
	return err
}

func (d *directory) path(name string) string { return filepath.Join(d.root, filepath.FromSlash(name)) }

func (d *directory) wrap(err error) error {
	if err == nil {
		return nil
	}
	if isOutage(err) {
		err = unavailable{err}
	}
	return reportStall(d.OnStall, fmt.Errorf("target %s: %w", d, err))
}

func (d *directory) String() string { return d.root }

func (d *directory) Close() {}

func (d *directory) Put(ctx context.Context, name string, r io.Reader, _ int64) error {
	if err := checkName(name); err != nil {
		return d.wrap(err)
	}
	return d.wrap(d.disk.write(ctx, r, func(r io.Reader) error {
		if err := d.makeFolder(path.Dir(name)); err != nil {
			return err
		}
		file := d.path(name)
		temporary := filepath.Join(filepath.Dir(file), temporaryName())
		return fsys.ReplaceFile(d.FS, file, temporary, func(f fsys.File) error { return d.fill(f, filepath.Dir(file), r) })
	}))
}

// makeFolder durably creates a folder and its parents, but never the root.
func (d *directory) makeFolder(folder string) error {
	if folder == "." {
		return d.checkRoot()
	}
	dir := d.path(folder)
	if _, err := d.FS.Stat(dir); err == nil {
		return nil
	}
	if err := d.makeFolder(path.Dir(folder)); err != nil {
		return err
	}
	if err := fsys.Mkdir(d.FS, dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return fsys.SyncDir(d.FS, filepath.Dir(dir))
}

// fill copies r to the file f, which is in the directory dir.
func (d *directory) fill(f fsys.File, dir string, r io.Reader) error {
	buf := make([]byte, copyBytes)
	for {
		if err := d.checkReserve(dir); err != nil {
			return err
		}
		n, err := io.CopyBuffer(struct{ io.Writer }{f}, io.LimitReader(r, fsys.SyncBytes), buf)
		if err != nil || n < fsys.SyncBytes {
			return err
		}
		if err := f.SyncData(); err != nil {
			return err
		}
	}
}

// checkReserve returns an error if the next write to dir could use disk space that a member needs for its own data.
//
// Device numbers don't show which directories share their space: subvolumes of btrfs, datasets of ZFS and an export of
// a member's disk all have their own. So only the free space counts. If dir has more of it than this member needs, then
// either the member has as much, or its data is on another disk.
func (d *directory) checkReserve(dir string) error {
	if d.DataDir == "" {
		return nil
	}
	target, err := d.FS.Usage(dir)
	if err != nil || target.Total == 0 {
		return nil // the free space is unknown, as on some network file systems
	}
	reserve := reserveOn(target) // the disk may be that of another member
	full := target.Free < reserve
	if own, err := d.FS.Usage(d.DataDir); err == nil && own.Total > 0 && !full {
		reserve = reserveOn(own)
		if d.Unreserved != nil {
			reserve += own.Free - min(own.Free, uint64(d.Unreserved()))
		}
		full = max(own.Free, target.Free) < reserve+fsys.SyncBytes
	}
	if !full {
		return nil
	}
	return fmt.Errorf("%w: %d MiB are free, and backups leave %d MiB because a member's data may be on the same disk",
		syscall.ENOSPC, target.Free>>20, reserve>>20)
}

// reserveOn returns how many bytes backups leave free on a disk: twice the threshold for low disk space.
func reserveOn(u fsys.Usage) uint64 { return min(u.Total/10, 2<<30) }

func (d *directory) Open(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	if err := checkRead(name, offset); err != nil {
		return nil, d.wrap(err)
	}
	return openResuming(offset,
		func(offset int64) (io.ReadCloser, error) { return d.read(ctx, name, offset) },
		func(err error) error { return d.wrap(fmt.Errorf("read %s: %w", name, err)) })
}

func (d *directory) read(ctx context.Context, name string, offset int64) (io.ReadCloser, error) {
	return d.disk.read(ctx, func() (io.ReadCloser, error) {
		f, err := d.FS.Open(d.path(name))
		if err != nil {
			return nil, cmp.Or(d.checkRoot(), err)
		}
		return struct {
			io.Reader
			io.Closer
		}{io.NewSectionReader(f, offset, math.MaxInt64-offset), f}, nil
	})
}

func (d *directory) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return d.wrap(err)
	}
	return d.wrap(d.disk.run(ctx, func(func() error) error {
		err := d.FS.Remove(d.path(name))
		if errors.Is(err, fs.ErrNotExist) {
			return d.checkRoot()
		}
		return err
	}))
}

func (d *directory) List(ctx context.Context, folder string) ([]File, error) {
	var files []File
	err := d.walk(ctx, folder, nil, func(name string, info fs.FileInfo) error {
		if !info.IsDir() && checkName(name) == nil {
			files = append(files, describe(name, info))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return sortByName(files), nil
}

func describe(name string, info fs.FileInfo) File {
	return File{name, info.Size(), strconv.FormatInt(info.ModTime().UnixNano(), 10)}
}

func (d *directory) ReadDir(ctx context.Context, folder, after string, limit int) (Page, error) {
	var entries []File // those of the page, and at least one more if another page follows
	var lastFolder string
	wanted := func(name string) bool {
		// Even if the page is full, continue until the names sort after the last folder. The walk visits folder "a"
		// before file "a.b", but the page lists "a.b" before "a/".
		complete := limit > 0 && len(entries) > limit && name > lastFolder
		return !complete && follows(name+"/", after)
	}
	err := d.walk(ctx, folder, wanted, func(name string, info fs.FileInfo) error {
		if info.IsDir() {
			entries, lastFolder = append(entries, File{Name: name + "/"}), max(lastFolder, name+"/")
			return fs.SkipDir
		}
		if name > after {
			entries = append(entries, describe(name, info))
		}
		return nil
	})
	if err != nil {
		return Page{}, err
	}
	return NewPage(entries, folder, after, limit), nil
}

func (d *directory) Clean(ctx context.Context, folder string, age time.Duration) error {
	return d.walk(ctx, folder, nil, func(name string, info fs.FileInfo) error {
		if info.IsDir() || !isTemporary(path.Base(name)) || age > 0 && time.Since(info.ModTime()) < age {
			return nil
		}
		return d.FS.Remove(d.path(name))
	})
}

// walk calls visit for each regular file and subfolder under folder, sorted by name within each folder. It descends
// into a subfolder unless visit returns fs.SkipDir. The optional function wanted filters the names. A missing folder is
// treated as empty. If walk returns an error, a call to visit may still be running.
func (d *directory) walk(
	ctx context.Context, folder string, wanted func(name string) bool, visit func(name string, info fs.FileInfo) error,
) error {
	start, err := folderPrefix(folder)
	if err != nil {
		return d.wrap(err)
	}
	return d.wrap(d.disk.run(ctx, func(progress func() error) error {
		for pending := []string{start}; len(pending) > 0; pending = pending[1:] {
			names, err := d.FS.List(d.path(pending[0]))
			if err != nil && !fsys.IsMissing(err) {
				return err
			}
			slices.Sort(names)
			for _, name := range names {
				if name = pending[0] + name; wanted != nil && !wanted(name) {
					continue
				}
				info, err := fsys.Lstat(d.FS, d.path(name))
				if err = cmp.Or(progress(), err); err == nil && (info.IsDir() || info.Mode().IsRegular()) {
					err = visit(name, info)
				}
				switch {
				case fsys.IsMissing(err), errors.Is(err, fs.SkipDir): // files may vanish during the walk
				case err != nil:
					return err
				case info.IsDir():
					pending = append(pending, name+"/")
				}
			}
		}
		return d.checkRoot() // checked last: if the root has vanished during the walk, the result is incomplete
	}))
}
