package snapshotfile

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
)

// CheckName returns an error if a snapshot may not be saved as file. An empty file, as from
// mktemp, may always be replaced.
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

// WarnUncompressed prints a warning if the name of a snapshot stands for a format that muster doesn't write.
func WarnUncompressed(p *process.Process, file string) {
	if ext := filepath.Ext(file); slices.Contains(unsupportedExtensions, strings.ToLower(ext)) {
		output.Printf(p.Err,
			"warning: muster doesn't write the format %s, so the file is not compressed; use .gz or .zst\n", ext)
	}
}

// WriteWhole calls write with a temporary name beside file, and then renames the result. So an incomplete
// file is never taken for a snapshot.
func WriteWhole(file string, write func(part string) error) error {
	part := file + ".part"
	err := write(part)
	if err == nil {
		err = os.Rename(part, file)
	}
	if err != nil {
		_ = os.Remove(part)
		return err
	}
	return fsys.SyncDir(fsys.OS, filepath.Dir(file))
}

// ErrTerminal is the error of a command that would write a snapshot to a terminal.
var ErrTerminal = exit.Usagef("a snapshot can't be written to a terminal; give a file, or redirect the output")
