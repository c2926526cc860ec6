package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
)

// unsupportedExtensions lists the extensions of compressed formats that muster doesn't write.
var unsupportedExtensions = []string{".7z", ".br", ".bz2", ".lz4", ".lzma", ".tbz2", ".txz", ".xz"}

// checkOutput returns an error if a snapshot may not be written to file. An empty file, such as one from mktemp, may be
// replaced even if overwrite is false. If file is "-", the snapshot takes standard output, so checkOutput redirects out
// to standard error.
func checkOutput(p *cmdline.Process, out *cmdline.Printer, file string, overwrite bool) error {
	if file == "-" {
		if out.Writer = p.Err; cmdline.IsTerminal(cmdline.Unchecked(p.Out)) {
			return cmdline.Usagef("a snapshot can't be written to a terminal; give a file, or redirect the output")
		}
		return nil
	}
	if ext := filepath.Ext(file); slices.Contains(unsupportedExtensions, strings.ToLower(ext)) {
		cmdline.Printf(p.Err,
			"warning: muster doesn't write the format %s, so the file is not compressed; use .gz or .zst\n", ext)
	}
	switch info, err := os.Lstat(file); {
	case file == "":
		return cmdline.Usagef("the name of the file is empty")
	case err != nil: // creating the file reports any other error than a missing file
		return nil
	case !info.Mode().IsRegular():
		return cmdline.Usagef("%s exists already, and is not a regular file; choose another name, or - for standard output", file)
	case info.Size() > 0 && !overwrite:
		return cmdline.Usagef("%s exists already; choose another name, or add --overwrite", file)
	}
	return nil
}

// writeWhole creates a file atomically, so that a partial file is never mistaken for a snapshot. The callback writes to
// a temporary path, which is then renamed. writeWhole fails if another command is writing the same file.
func writeWhole(file string, write func(part string) error) error {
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

// saveSnapshotFile writes a snapshot of a store to file, or to standard output if file is "-", and returns its size.
func saveSnapshotFile(
	ctx context.Context, p *cmdline.Process, s snapshot.Store, file string, f snapshot.Format, note snapshot.Note,
) (size int64, err error) {
	step := p.NewProgress()
	opt := snapshot.SaveOptions{Format: f, Note: note, Prepared: func(n, _ int64) { size = n }}
	opt.Progress = func(percent int) { step("preparing the snapshot: %d %%", percent) }
	if file == "-" {
		err = snapshot.Save(ctx, p.Out, s, opt)
		return size, err
	}
	err = writeWhole(file, func(part string) (err error) {
		size, err = snapshot.SaveAs(ctx, s, part, file, opt)
		return err
	})
	return size, err
}
