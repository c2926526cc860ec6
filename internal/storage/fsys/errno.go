//go:build !windows

package fsys

import "syscall"

var (
	full       = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT}
	temporary  = []syscall.Errno{syscall.EINTR, syscall.EAGAIN, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}
	unreadable = []syscall.Errno{syscall.EIO, syscall.EBADMSG}

	unsupported = []syscall.Errno{syscall.EINVAL, syscall.EXDEV, syscall.EMLINK, syscall.ENODEV, syscall.ENOLCK}
)
