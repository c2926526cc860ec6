package fsys

import (
	"errors"
	"io/fs"
	"slices"
	"syscall"
)

// ErrFull is an error for which [IsFull] is true.
var ErrFull error = full[0]

// IsFull reports whether err says that the disk is full: no space is left on
// the file system, or the quota of the user, group or project is used up.
func IsFull(err error) bool { return isOneOf(err, full) }

// IsTemporary reports whether err is a transient failure rather than a disk fault: an interrupted call, or a lack of
// memory or file descriptors. The operation can be retried unless it was a sync, because any failed sync may lose data.
func IsTemporary(err error) bool { return isOneOf(err, temporary) }

// IsLost reports whether the error of a read says that the data is gone: the file is missing, or
// the disk or the file system can't read it back.
func IsLost(err error) bool { return errors.Is(err, fs.ErrNotExist) || isOneOf(err, unreadable) }

// IsUnsupported reports whether err may mean that the file system lacks an optional operation, such as hard links. File
// systems and sandboxes use different errors for that.
func IsUnsupported(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, fs.ErrPermission) || isOneOf(err, unsupported)
}

func isOneOf(err error, list []syscall.Errno) bool {
	no, ok := errors.AsType[syscall.Errno](err)
	return ok && slices.Contains(list, no)
}
