package etcddir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/server/v3/storage/wal/walpb"

	"github.com/musterhq/muster/internal/storage/fsys"
)

// findSegments returns the paths of the WAL segment files, in order.
func findSegments(dir, walDir string) ([]string, error) {
	usual := filepath.Join(dir, "member", "wal")
	inUsual, err := listSegments(usual)
	if err != nil {
		return nil, err
	}
	inGiven, err := listSegments(walDir)
	switch {
	case err != nil:
		return nil, err
	case len(inUsual) == 0 && len(inGiven) == 0 && walDir == "":
		return nil, fmt.Errorf("it is not in %s; if it is elsewhere, set --wal-dir", usual)
	case len(inUsual) == 0 && len(inGiven) == 0:
		return nil, fmt.Errorf("it is neither in %s nor in %s", walDir, usual)
	case len(inGiven) == 0:
		return inUsual, nil
	case len(inUsual) > 0 && !fsys.SamePath(usual, walDir):
		return nil, fmt.Errorf("there is one in %s and another in %s; move away the one that doesn't belong to the database", walDir, usual)
	}
	return inGiven, nil
}

// HasLog reports whether a directory may have files of etcd's log.
func HasLog(walDir string) bool {
	paths, err := listSegments(walDir)
	return len(paths) > 0 || err != nil
}

func listSegments(dir string) (paths []string, err error) {
	files, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, f := range files {
		var sequence, index uint64
		if _, err := fmt.Sscanf(f.Name(), "%016x-%016x", &sequence, &index); err == nil && strings.HasSuffix(f.Name(), ".wal") {
			paths = append(paths, filepath.Join(dir, f.Name()))
		}
	}
	return paths, err
}

// readSegments calls visit for each record of the files. Like etcd, it ignores a record at the
// end of the last file that was written only in part, because etcd can't have acknowledged it.
func readSegments(paths []string, visit func(*walpb.Record) error) (err error) {
	var crc uint32
	for i, path := range paths {
		crc, err = readSegment(path, crc, visit)
		if err != nil && (i < len(paths)-1 || !errors.Is(err, io.ErrUnexpectedEOF)) {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}
