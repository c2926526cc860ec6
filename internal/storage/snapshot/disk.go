package snapshot

import (
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"path"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// blockSize is how many bytes are read from disk, and sent, at a time.
const blockSize = 256 << 10

// buffer returns a buffer of n bytes, but at least 1 and at most blockSize.
func buffer(n int64) []byte { return make([]byte, max(1, min(n, blockSize))) }

// disk wraps a file system with helpers for snapshots. Their errors wrap ErrStorage, ErrNoSpace or ErrDamaged.
type disk struct {
	fs fsys.FS
}

func (d disk) mkdir(dir string) error { return storageError(d.fs.MkdirAll(dir, 0o755)) }

func (d disk) rename(from, to string) error { return storageError(d.fs.Rename(from, to)) }

func (d disk) remove(name string) error { return storageError(d.fs.RemoveAll(name)) }

func (d disk) syncDir(dir string) error { return syncError(fsys.SyncDir(d.fs, dir)) }

// syncAndClose syncs and closes a file. It does not sync the directory.
func syncAndClose(f fsys.File) error { return syncError(errors.Join(f.Sync(), f.Close())) }

// writeFile writes and syncs a small file. It does not sync the directory.
func (d disk) writeFile(name string, b []byte) error {
	f, err := d.fs.Create(name)
	if err != nil {
		return storageError(err)
	}
	if _, err := f.Write(b); err != nil {
		return storageError(errors.Join(err, f.Close()))
	}
	return syncAndClose(f)
}

// readFile reads a file. It returns ErrDamaged if the file is larger than limit bytes.
func (d disk) readFile(name string, limit int64) ([]byte, error) {
	f, err := d.fs.Open(name)
	if err != nil {
		return nil, storageError(err)
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, storageError(err)
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%w: %s is larger than %d bytes", ErrDamaged, name, limit)
	}
	return b, nil
}

// checksum returns the length and CRC32C of a file's contents, reading at most limit bytes. If sync is true, it also
// syncs the file.
func (d disk) checksum(name string, limit int64, sync bool) (int64, hash.Hash32, error) {
	sum := crc32.New(castagnoli)
	f, err := d.fs.Open(name)
	if err != nil {
		return 0, sum, storageError(err)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, sum, storageError(err)
	}
	n, err := io.CopyBuffer(sum, io.LimitReader(f, limit), buffer(info.Size()))
	if err != nil {
		return 0, sum, storageError(err)
	}
	if sync {
		err = syncError(f.Sync())
	}
	return n, sum, err
}

// tree lists the files and directories below dir as relative paths with slashes. The
// files are sorted. Each directory is listed after its subdirectories, so "." comes last.
func (d disk) tree(dir string) (files, dirs []string, err error) {
	var walk func(rel string) error
	walk = func(rel string) error {
		names, err := d.fs.List(filepath.Join(dir, rel))
		if err != nil {
			return storageError(err)
		}
		slices.Sort(names)
		for _, name := range names {
			sub := path.Join(rel, name)
			info, err := d.fs.Stat(filepath.Join(dir, sub))
			if err != nil {
				return storageError(err)
			}
			if !info.IsDir() {
				files = append(files, sub)
			} else if err := walk(sub); err != nil {
				return err
			}
		}
		dirs = append(dirs, rel)
		return nil
	}
	err = walk(".")
	slices.Sort(files)
	return files, dirs, err
}

// syncTree makes the names of all files and directories below dir durable.
func (d disk) syncTree(dir string) error {
	_, dirs, err := d.tree(dir)
	for _, rel := range dirs {
		if err == nil {
			err = d.syncDir(filepath.Join(dir, rel))
		}
	}
	return err
}
