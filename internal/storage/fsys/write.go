package fsys

import (
	"cmp"
	"os"
	"path/filepath"
)

// SyncBytes is how much the writer of a large file should write between two syncs. A sync of the Raft log waits for
// all that the disk is writing, so syncing a gigabyte at once would delay requests by seconds.
const SyncBytes = 4 << 20

// WriteFile creates a file that only its owner can read, calls write to fill it, and makes the file
// and its name durable. A crash can leave a part of the file; [ReplaceFile] prevents that.
func WriteFile(fs FS, path string, write func(File) error) error {
	if err := writeAndSync(fs, path, write); err != nil {
		return err
	}
	return SyncDir(fs, filepath.Dir(path))
}

// ReplaceFile is like [WriteFile], but atomic: it writes the named temporary file and renames it to path. Both must be
// in the same directory. On failure, the temporary file is removed.
func ReplaceFile(fs FS, path, temporary string, write func(File) error) error {
	err := writeAndSync(fs, temporary, write)
	if err == nil {
		err = fs.Rename(temporary, path)
	}
	if err != nil {
		_ = fs.Remove(temporary)
		return err
	}
	return SyncDir(fs, filepath.Dir(path))
}

func writeAndSync(fs FS, path string, write func(File) error) error {
	f, err := Private(fs).Create(path)
	if err != nil {
		return err
	}
	if err = write(f); err == nil {
		err = f.Sync()
	}
	return cmp.Or(err, f.Close())
}

// WriteZeros is like f.WriteAt(zeros, off), for a region that small writes will overwrite later. All bytes of the
// slice must be zero.
//
// Linux caches the bytes of one large write in folios of up to 2 MiB, and marks a whole folio as dirty when any part
// of it changes. Each small write would then count as a large one in /proc/PID/io, and its sync would scan the whole
// folio. So a file of the operating system is written one page at a time.
func WriteZeros(f File, zeros []byte, off int64) (n int, err error) {
	if _, ok := f.(osFile); !ok {
		return f.WriteAt(zeros, off)
	}
	page := int64(os.Getpagesize())
	for n < len(zeros) && err == nil {
		at := off + int64(n)
		var written int
		written, err = f.WriteAt(zeros[:min(len(zeros)-n, int(page-at%page))], at)
		n += written
	}
	return n, err
}
