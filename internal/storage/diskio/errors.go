package diskio

import (
	"errors"
	"io/fs"
	"slices"
	"syscall"
)

// IsFull reports whether err says that the disk is full: no space is left on
// the file system, or the quota of the user, group or project is used up.
func IsFull(err error) bool { return isOneOf(err, full) }

// IsTemporary reports whether an operation failed although the disk works: it was interrupted,
// or the process or the system ran out of memory or of file descriptors. The operation can be
// repeated, unless it is a sync: data may be lost after a sync has failed for any reason.
func IsTemporary(err error) bool { return isOneOf(err, temporary) }

// IsLost reports whether the error of a read says that the data is gone: the file is missing, or
// the disk or the file system can't read it back.
func IsLost(err error) bool { return errors.Is(err, fs.ErrNotExist) || isOneOf(err, unreadable) }

func isOneOf(err error, list []syscall.Errno) bool {
	no, ok := errors.AsType[syscall.Errno](err)
	return ok && slices.Contains(list, no)
}
