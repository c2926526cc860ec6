package filekind

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// OfPath returns the kind of a file or a directory. It doesn't read from a pipe.
func OfPath(fs fsys.FS, path string) Kind {
	kind := cmp.Or(ofFile(fs, path), ofDirectory(fs, path))
	if kind == Packed && filepath.Base(filepath.Dir(path)) == "catalog" && isSeries(fs, filepath.Join(path, "..", "..")) {
		return BackupFile
	}
	if kind == Unknown && hasEntry(fs, path, func(entry string) bool { return isSeries(fs, entry) }) {
		return Target
	}
	return kind
}

func ofFile(fs fsys.FS, path string) Kind {
	if info, err := fs.Stat(path); err != nil || !info.Mode().IsRegular() {
		return Unknown
	}
	f, err := fs.Open(path)
	if err != nil {
		return Unknown
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, HeadLen)) // an unreadable file is Unknown
	return Of(head)
}

// ofDirectory returns the kind of dir if it is a data directory of muster or etcd, or one cluster's folder of
// backups.
func ofDirectory(fs fsys.FS, dir string) Kind {
	switch {
	case ofFile(fs, filepath.Join(dir, "identity")) == MemberFile, ofFile(fs, filepath.Join(dir, "state")) == MemberFile:
		if ProgramOf(fs, dir).IsForeign() {
			return LibraryDir
		}
		return DataDir
	case ofFile(fs, filepath.Join(dir, "member", "snap", "db")) == Snapshot:
		return EtcdDir
	case isSeries(fs, dir):
		return Series
	}
	return Unknown
}

func isSeries(fs fsys.FS, dir string) bool {
	return exists(fs, dir, "muster-backup.txt") ||
		hasEntry(fs, filepath.Join(dir, "full"), func(path string) bool { return filepath.Ext(path) == ".full" })
}

func exists(fs fsys.FS, elements ...string) bool {
	_, err := fs.Stat(filepath.Join(elements...))
	return err == nil
}

// hasEntry reports whether dir is a directory with an entry whose path matches.
func hasEntry(fs fsys.FS, dir string, matches func(path string) bool) bool {
	if info, err := fs.Stat(dir); err != nil || !info.IsDir() {
		return false
	}
	names, _ := fs.List(dir)
	return slices.ContainsFunc(names, func(name string) bool { return matches(filepath.Join(dir, name)) })
}

// maxDepth is the depth of the deepest file in a data directory or a folder of backups.
const maxDepth = 5

// describePath is like [Kind.Describe]. If path lies inside a data directory or a backup folder, it describes the
// enclosing directory instead.
func describePath(fs fsys.FS, path string, kind Kind) string {
	dir, err := filepath.Abs(path)
	if err != nil || path == "" || !exists(fs, path) || kind != Unknown && kind != BackupFile && kind != MemberFile {
		return kind.Describe(path)
	}
	for range maxDepth {
		dir = filepath.Dir(dir)
		if whole := ofDirectory(fs, dir); whole != Unknown && (kind == Unknown || (kind == BackupFile) == (whole == Series)) {
			return "inside " + whole.Describe(dir)
		}
	}
	return kind.Describe(path)
}

// Explain adds context to an error from reading path. If path is recognizably the wrong kind of file, Explain wraps err
// in an [*Error] that says what the file is. Otherwise it returns err. The wanted list gives the right kinds.
func Explain(err error, fs fsys.FS, path string, wanted ...Kind) error {
	if err == nil || path == "" || errors.Is(err, os.ErrPermission) {
		return err
	}
	kind := OfPath(fs, path)
	if text := describePath(fs, path, kind); text != "" && !slices.Contains(wanted, kind) {
		return &Error{Input: path, Description: text, Err: err}
	}
	return err
}

// DescribeInput is like [Kind.Describe], but first detects the kind of the input r, which may be an open directory.
// head holds the bytes already read from r. The result is "" if r is one of the wanted kinds.
func DescribeInput(fs fsys.FS, r io.Reader, head []byte, wanted ...Kind) string {
	kind, path := Of(head), ""
	// If r is a file, describe it by its path. This requires the file's kind to match the kind detected from head. A
	// mismatch means that head came from the middle of the file.
	if f, ok := r.(interface{ Name() string }); ok && f.Name() != os.Stdin.Name() && ofFile(fs, f.Name()) == kind {
		kind, path = OfPath(fs, f.Name()), f.Name()
	}
	if slices.Contains(wanted, kind) {
		return ""
	}
	return describePath(fs, path, kind)
}
