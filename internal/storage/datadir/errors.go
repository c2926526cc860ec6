package datadir

import (
	"errors"
	"fmt"
)

var (
	// ErrInUse is returned if another process, or another node in this process, has
	// opened the directory.
	ErrInUse = errors.New("data directory is in use")
	// ErrForeign is returned if the directory has etcd's data, or has no node although one is expected.
	ErrForeign = errors.New("not a muster data directory")
	// ErrOtherNode is returned if the directory belongs to a node with another name.
	ErrOtherNode = errors.New("data directory of another node")
	// ErrDamaged is returned if the content of a file has changed or can't be read.
	ErrDamaged = errors.New("damaged file")
	// ErrFailed is returned once a file could not be written or synced. Only the next Open
	// shows whether the old or the new content is on disk.
	ErrFailed = errors.New("the data directory failed; fix the disk, then restart the node")
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("the data directory is closed")
	// ErrAssembling is returned if [Assemble] or [Retire] has not finished in the directory; see also [MarkIncomplete].
	ErrAssembling = errors.New("incomplete")
	// ErrOccupied is returned by [Assemble] if the directory has files of a node.
	ErrOccupied = errors.New("directory not empty")
)

func damaged(path, reason string) error {
	return fmt.Errorf("%w %s: %s", ErrDamaged, path, reason)
}
