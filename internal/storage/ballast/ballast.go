// Package ballast holds disk space in files, so that no other program can take it. Messages and the manual call them
// reserve files. The package also describes the whole reserve of disk space, which package node keeps.
package ballast

import (
	"cmp"
	"crypto/subtle"
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// Amount is an amount of disk space.
type Amount struct{ Bytes, Inodes int64 }

// These subdirectories of the data directory hold the ballast files. Only the server may create ServerDir, because
// earlier releases did not record the program, and filekind.ProgramOf takes that name as proof of a server.
const (
	ServerDir = "reserve"
	StartDir  = "reserve-for-start" // of a program that embeds the library
)

// Ballast is a set of files with random content. They hold space and inodes that no other program can take, and are
// deleted one by one when the member needs room. The files are never synced, because their loss does no harm.
// Only one goroutine may use a ballast.
type Ballast struct {
	fs    fsys.FS
	dir   string
	files []file
}

type file struct {
	number int // its name
	size   int64
}

// Open returns the ballast in a subdirectory of dataDir. Neither needs to exist. Files with other names are ignored.
func Open(fs fsys.FS, dataDir, subdir string) *Ballast {
	b := &Ballast{fs: fs, dir: filepath.Join(dataDir, subdir)}
	names, _ := b.fs.List(b.dir) // the directory may be missing
	for _, name := range names {
		number, err := strconv.Atoi(name[:len(name)-len(filepath.Ext(name))])
		if err != nil || filepath.Base(b.path(number)) != name {
			continue
		}
		if info, err := b.fs.Stat(b.path(number)); err == nil {
			b.files = append(b.files, file{number, info.Size()})
		}
	}
	return b
}

func (b *Ballast) path(number int) string {
	return filepath.Join(b.dir, strconv.Itoa(number)+".ballast")
}

// Size returns the total size and the number of the ballast files.
func (b *Ballast) Size() Amount {
	sum := Amount{Inodes: int64(len(b.files))}
	for _, f := range b.files {
		sum.Bytes += f.size
	}
	return sum
}

// Parts is the number of steps in which the disk space of the ballast files is released.
const Parts = 8

// Grow reserves disk space by adding ballast files until they have about the target size. One call writes at most 16
// MiB.
func (b *Ballast) Grow(target Amount) error {
	part := min(max(target.Bytes/Parts, 4<<10), 16<<20)
	for written := int64(0); written < 16<<20; {
		var size int64
		switch have := b.Size(); {
		case have.Bytes+part/2 < target.Bytes:
			size = part
		case have.Inodes >= target.Inodes:
			return nil
		}
		if err := b.add(size); err != nil {
			return err
		}
		written += size
	}
	return nil
}

func (b *Ballast) add(size int64) error {
	number := 0
	for _, f := range b.files {
		number = max(number, f.number+1)
	}
	if len(b.files) == 0 {
		if _, err := b.fs.Stat(filepath.Dir(b.dir)); err != nil {
			return err // don't create a data directory that was removed
		}
		if err := b.fs.MkdirAll(b.dir, 0o700); err != nil {
			return err
		}
	}
	f, err := b.fs.Create(b.path(number))
	if err != nil {
		return err
	}
	// Fill the file with data that a file system can't compress, so that it really takes up space. Generating that many
	// random bytes is slow, so make each block by XORing one random buffer with a shifted copy of itself.
	block := make([]byte, min(size, 64<<10))
	random := make([]byte, 2*len(block))
	_, _ = rand.NewChaCha8([32]byte{byte(number), byte(number >> 8)}).Read(random) // never fails
	for left, offset := size, len(block); left > 0 && err == nil; left, offset = left-int64(len(block)), offset-1 {
		subtle.XORBytes(block, random[:len(block)], random[offset:])
		_, err = f.Write(block[:min(left, int64(len(block)))])
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, b.fs.Remove(b.path(number)))
	}
	b.files = append(b.files, file{number, size})
	return nil
}

// Release deletes ballast files until the wanted disk space is freed, or no file is left. It reports whether it deleted
// any.
func (b *Ballast) Release(want Amount) (released bool) {
	slices.SortFunc(b.files, func(x, y file) int { return cmp.Compare(x.size, y.size) })
	for len(b.files) > 0 && (want.Bytes > 0 || want.Inodes > 0) {
		i := 0
		if last := len(b.files) - 1; want.Bytes > 0 && b.files[last].size > 0 {
			i = slices.IndexFunc(b.files, func(f file) bool { return f.size > 0 })
		} else if want.Inodes <= 0 {
			break
		}
		if err := b.fs.Remove(b.path(b.files[i].number)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			break
		}
		want = Amount{want.Bytes - b.files[i].size, want.Inodes - 1}
		b.files, released = slices.Delete(b.files, i, i+1), true
	}
	return released
}

// Remove deletes the files with which a server reserves space in dataDir. A member creates them again when it starts.
func Remove(fs fsys.FS, dataDir string) error {
	return fs.RemoveAll(filepath.Join(dataDir, ServerDir))
}

// Margin returns the number of bytes that a member keeps free on a disk of the given size, for the commands in flight
// and for the files that it writes besides snapshots.
func Margin(total int64) int64 { return min(max(total/16, 2<<20), 64<<20) }

// A member needs this much space to start. After a crash, it also copies the last record of its log.
const StartBytes, StartInodes = 512 << 10, 12

// MakeRoomToStart deletes enough of the files that reserve space in dataDir for a member to start on a full disk.
func MakeRoomToStart(fs fsys.FS, dataDir string) {
	_ = fs.RemoveAll(filepath.Join(dataDir, StartDir)) // if that fails, the start may still find room
	u, err := fs.Usage(dataDir)
	if err != nil {
		return // a new node
	}
	want := Amount{Bytes: StartBytes - int64(min(u.Free, StartBytes))}
	if u.Inodes > 0 {
		want.Inodes = StartInodes - int64(min(u.FreeInodes, StartInodes))
	}
	if want != (Amount{}) {
		Open(fs, dataDir, ServerDir).Release(want)
	}
}
