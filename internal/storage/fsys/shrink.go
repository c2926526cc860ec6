package fsys

import "time"

// These constants throttle [ShrinkRemoved].
const (
	shrinkBytes      = 1 << 20 // freed in one step
	shrinkPauseRatio = 8       // a pause is this many times as long as the step before it
	maxShrinkPause   = 20 * time.Millisecond
)

// ShrinkRemoved frees the space of a removed file in small steps, with pauses. Closing the file would free all its
// blocks at once, and delay the syncs of other files until the disk has discarded them. ShrinkRemoved calls
// stop before each step, and returns early if stop returns true.
//
// The removal must be durable, or a crash could bring back a truncated file. ShrinkRemoved does nothing if f has another
// hard link, is open only for reading, or is not a file of the operating system. Another process that has the file open
// sees it shrink.
func ShrinkRemoved(f File, stop func() bool) {
	file, ok := f.(osFile)
	if !ok {
		return
	}
	info, err := file.Stat()
	if err != nil || !inodeOf(info).known || inodeOf(info).links > 0 {
		return
	}
	for size := info.Size() - shrinkBytes; size > 0 && !stop(); size -= shrinkBytes {
		start := time.Now()
		if file.Truncate(size) != nil {
			return // Close frees the rest
		}
		time.Sleep(min(shrinkPauseRatio*time.Since(start), maxShrinkPause))
	}
}
