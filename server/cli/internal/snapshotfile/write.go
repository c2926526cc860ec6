package snapshotfile

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/internal/snapshot"
)

// CheckName checks that a snapshot may be saved under the given file name. An empty file, such as one from mktemp, may
// be replaced even if overwrite is false.
func CheckName(file string, overwrite bool) error {
	switch info, err := os.Lstat(file); {
	case file == "":
		return exit.Usagef("the name of the file is empty")
	case err != nil: // creating the file reports any other error than a missing file
		return nil
	case !info.Mode().IsRegular():
		return exit.Usagef("%s exists already, and is not a regular file; choose another name, or - for standard output", file)
	case info.Size() > 0 && !overwrite:
		return exit.Usagef("%s exists already; choose another name, or add --overwrite", file)
	}
	return nil
}

// unsupportedExtensions lists the extensions of compressed formats that muster doesn't write.
var unsupportedExtensions = []string{".7z", ".br", ".bz2", ".lz4", ".lzma", ".tbz2", ".txz", ".xz"}

// WarnUncompressed prints a warning if the file's extension names a compression format that muster doesn't write.
func WarnUncompressed(p *process.Process, file string) {
	if ext := filepath.Ext(file); slices.Contains(unsupportedExtensions, strings.ToLower(ext)) {
		output.Printf(p.Err,
			"warning: muster doesn't write the format %s, so the file is not compressed; use .gz or .zst\n", ext)
	}
}

// WriteWhole creates a file atomically, so that a partial file is never mistaken for a snapshot. The callback writes to
// a temporary path, which is then renamed. WriteWhole fails if another command is writing the same file.
func WriteWhole(file string, write func(part string) error) error {
	part := file + ".part"
	lock, err := fsys.OS.Lock(part + ".lock")
	if errors.Is(err, fsys.ErrLocked) {
		return fmt.Errorf("another command is writing %s; wait for it, or choose another name", file)
	}
	// Continue without the lock after any other error, because some file systems don't support locks. If the cause is
	// an unwritable directory, the call of write below fails too.
	defer func() {
		// Remove the lock file while it is still locked. After unlocking, this could remove a file that another command
		// has just locked.
		removed := os.Remove(part+".lock") == nil
		if lock != nil && lock.Close() == nil && !removed { // Windows can't remove an open file
			_ = os.Remove(part + ".lock")
		}
	}()
	err = write(part)
	if err == nil {
		err = os.Rename(part, file)
	}
	if err != nil {
		_ = os.Remove(part)
		return err
	}
	return fsys.SyncDir(fsys.OS, filepath.Dir(file))
}

// Save writes a snapshot of a store to file, or to standard output if file is "-", and returns its size.
func Save(ctx context.Context, p *process.Process, s snapshot.Store, file string, f snapshot.Format) (size int64, err error) {
	step := p.NewStepProgress()
	progress := func(percent int) { step("preparing the snapshot: %d %%", percent) }
	if file == "-" {
		opt := snapshot.SaveOptions{Format: f, Progress: progress, Prepared: func(n, _ int64) { size = n }}
		err = snapshot.Save(ctx, p.Out, s, opt)
		return size, err
	}
	err = WriteWhole(file, func(part string) (err error) {
		size, err = snapshot.SaveAs(ctx, s, part, file, f, progress)
		return err
	})
	return size, err
}

// ErrTerminal is the error of a command that would write a snapshot to a terminal.
var ErrTerminal = exit.Usagef("a snapshot can't be written to a terminal; give a file, or redirect the output")
