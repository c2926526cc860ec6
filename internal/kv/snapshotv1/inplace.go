package snapshotv1

import (
	"cmp"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// InPlace returns a file system that shows the files of the snapshot file r in dir, without copying them. New files
// are kept in memory. InPlace doesn't verify the checksums of the files; see [Verify].
func InPlace(r *io.SectionReader, dir string) (vfs.FS, error) {
	fs := inPlaceFS{vfs.NewMem(), map[string]*io.SectionReader{}}
	_, err := read(r, func(f File) error {
		name := fs.PathJoin(dir, f.Path)
		end, err := r.Seek(f.Size+crcLen, io.SeekCurrent)
		if err = cmp.Or(err, fs.MkdirAll(fs.PathDir(name), 0o700)); err != nil {
			return err
		}
		fs.content[name] = io.NewSectionReader(r, end-crcLen-f.Size, f.Size)
		empty, err := fs.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		return empty.Close()
	})
	return fs, err
}

// inPlaceFS has an empty file in memory for each file of a snapshot, and reads its content from the snapshot file.
type inPlaceFS struct {
	vfs.FS
	content map[string]*io.SectionReader
}

// Open implements vfs.FS.
func (fs inPlaceFS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name)
	if content := fs.content[name]; err == nil && content != nil {
		return inPlaceFile{f, io.NewSectionReader(content, 0, content.Size())}, nil
	}
	return f, err
}

// Stat implements vfs.FS.
func (fs inPlaceFS) Stat(name string) (vfs.FileInfo, error) {
	info, err := fs.FS.Stat(name)
	if content := fs.content[name]; err == nil && content != nil {
		return inPlaceInfo{info, content.Size()}, nil
	}
	return info, err
}

// inPlaceFile implements vfs.File.
type inPlaceFile struct {
	vfs.File
	content *io.SectionReader
}

func (f inPlaceFile) Read(b []byte) (int, error)              { return f.content.Read(b) }
func (f inPlaceFile) ReadAt(b []byte, off int64) (int, error) { return f.content.ReadAt(b, off) }

func (f inPlaceFile) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	return inPlaceInfo{info, f.content.Size()}, err
}

// inPlaceInfo implements vfs.FileInfo.
type inPlaceInfo struct {
	vfs.FileInfo
	size int64
}

func (i inPlaceInfo) Size() int64 { return i.size }
