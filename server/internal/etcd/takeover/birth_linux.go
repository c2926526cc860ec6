package takeover

import (
	"time"

	"golang.org/x/sys/unix"
)

// birthTime returns the time at which a file was created, if the file system records it.
func birthTime(path string) (t time.Time, ok bool) {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &st)
	return time.Unix(st.Btime.Sec, int64(st.Btime.Nsec)), err == nil && st.Mask&unix.STATX_BTIME != 0 && st.Btime.Sec != 0
}
