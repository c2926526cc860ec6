package fsys

import "os"

// WriteZeros is like f.WriteAt(zeros, off), for a region that small writes will overwrite later. All bytes of the
// slice must be zero.
//
// Linux caches the bytes of one large write in folios of up to 2 MiB, and marks a whole folio as dirty when any part
// of it changes. Each small write would then count as a large one in /proc/PID/io, and its sync would scan the whole
// folio. So a file of the operating system is written one page at a time.
func WriteZeros(f File, zeros []byte, off int64) (n int, err error) {
	if _, ok := f.(osFile); !ok {
		return f.WriteAt(zeros, off)
	}
	page := int64(os.Getpagesize())
	for n < len(zeros) && err == nil {
		at := off + int64(n)
		var written int
		written, err = f.WriteAt(zeros[:min(len(zeros)-n, int(page-at%page))], at)
		n += written
	}
	return n, err
}
