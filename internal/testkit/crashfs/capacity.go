package crashfs

import (
	"maps"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// blockSize is the unit in which files take space.
const blockSize = 4096

// Capacity is the size of a disk. Files take whole blocks of 4 KiB. A file with several names counts once,
// and a removed file counts until it is closed. An operation that doesn't fit fails with ENOSPC; a write
// first stores the bytes that do fit.
type Capacity struct {
	Bytes  int64 // 0: no limit
	Inodes int64 // number of files and directories; 0: no limit

	// Exempt reports whether a file may exceed the capacity. It must not use the file system, and may be nil.
	Exempt func(name string) bool
}

// SetCapacity sets the disk's size, which copies made by [FS.Crash] inherit. A size below the current usage simulates
// another program taking the space.
func (f *FS) SetCapacity(c Capacity) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.capacity = c
}

// Used returns the bytes and the inodes that are in use.
func (f *FS) Used() (bytes, inodes int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.used()
}

func (f *FS) used() (bytes, inodes int64) {
	nodes := f.named()
	for file := range f.files {
		nodes[file.node] = true
	}
	for n := range nodes {
		bytes += wholeBlocks(n.data.size)
	}
	return bytes, int64(len(nodes))
}

// named returns the files and directories that are still linked into the directory tree.
func (f *FS) named() map[*node]bool {
	nodes := map[*node]bool{}
	var add func(*node)
	add = func(n *node) {
		nodes[n] = true
		for _, d := range n.names {
			add(d.node)
		}
	}
	add(f.root)
	return nodes
}

func wholeBlocks(size int64) int64 { return (size + blockSize - 1) / blockSize * blockSize }

// Usage implements fsys.FS. Without a capacity, it reports an empty disk of 1 TiB.
func (f *FS) Usage(string) (fsys.Usage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	u := fsys.Usage{Free: 1 << 40, Total: 1 << 40}
	c := f.capacity
	if c.Bytes == 0 && c.Inodes == 0 {
		return u, nil
	}
	bytes, inodes := f.used()
	if c.Bytes > 0 {
		u.Free, u.Total = uint64(max(c.Bytes-bytes, 0)), uint64(c.Bytes)
	}
	if c.Inodes > 0 {
		u.FreeInodes, u.Inodes = uint64(max(c.Inodes-inodes, 0)), uint64(c.Inodes)
	}
	return u, nil
}

func (f *FS) exempt(name string) bool { return f.capacity.Exempt != nil && f.capacity.Exempt(name) }

// hasInode reports whether there is an inode for a new file or directory.
func (f *FS) hasInode(name string) bool {
	if f.capacity.Inodes == 0 || f.exempt(name) {
		return true
	}
	_, inodes := f.used()
	return inodes < f.capacity.Inodes
}

// fits returns how many bytes of an n-byte write at offset off fit within the file system's capacity.
func (f *file) fits(n int, off int64) int {
	limit, size := f.fs.capacity.Bytes, wholeBlocks(f.node.data.size)
	if limit == 0 || off+int64(n) <= size || f.fs.exempt(f.name) {
		return n
	}
	bytes, _ := f.fs.used()
	size += max(limit-bytes, 0) / blockSize * blockSize
	return int(max(0, min(int64(n), size-off)))
}

// OpenButRemoved returns the sorted names of the files that have been unlinked but are still open.
func (f *FS) OpenButRemoved() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	named, names := f.named(), map[string]bool{}
	for file := range f.files {
		if !named[file.node] {
			names[file.name] = true
		}
	}
	return slices.Sorted(maps.Keys(names))
}
