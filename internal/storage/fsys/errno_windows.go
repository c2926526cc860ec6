package fsys

import (
	"syscall"

	"golang.org/x/sys/windows"
)

var (
	full = []syscall.Errno{windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED}

	unreadable = []syscall.Errno{windows.ERROR_CRC, windows.ERROR_FILE_CORRUPT}

	unsupported = []syscall.Errno{windows.ERROR_INVALID_FUNCTION, windows.ERROR_INVALID_PARAMETER}

	temporary = []syscall.Errno{
		windows.ERROR_TOO_MANY_OPEN_FILES, windows.ERROR_NOT_ENOUGH_MEMORY, windows.ERROR_OUTOFMEMORY,
		windows.ERROR_NO_SYSTEM_RESOURCES, windows.ERROR_SHARING_VIOLATION, windows.ERROR_LOCK_VIOLATION,
	}
)
