package socket

import (
	"os"
	"runtime"
	"sync"
	"syscall"
)

// wakeUp returns the two ends of the pipe through which Yield wakes its caller, or nil if it can't be created. The
// process keeps the pipe until it exits.
var wakeUp = sync.OnceValues(func() (syscall.RawConn, *os.File) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, nil
	}
	raw, _ := r.SyscallConn() // it fails only for a nil file
	return raw, w
})

// Yield is like [runtime.Gosched], but also gives goroutines with ready sockets a chance to run.
//
// The runtime polls the network when a processor is idle, and otherwise only every 10 ms. Gosched leaves the caller
// runnable, so it never triggers a poll. Yield instead writes a byte to a pipe and blocks until the network poller
// reports it. Beside a flood of scans, other clients' puts take a third as long as with Gosched, in the median.
func Yield() {
	r, w := wakeUp()
	if r == nil {
		runtime.Gosched()
		return
	}
	var b [1]byte
	written := false
	_ = r.Read(func(fd uintptr) (done bool) { // after an error, the caller has only not yielded
		if written {
			_, _ = syscall.Read(int(fd), b[:])
			return true
		}
		_, err := w.Write(b[:])
		written = true
		return err != nil
	})
}
