package fsys

import (
	"cmp"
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
