package delay

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// timer is a timer of timerfd_create(2).
type timer struct {
	fd   int
	file *os.File // closes fd when it is garbage
}

// timers is a pool of timerfd timers. Its Get returns nil if no timer can be created.
var timers = sync.Pool{New: func() any {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return nil
	}
	return &timer{fd, os.NewFile(uintptr(fd), "timer")}
}}

// Sleep is a more precise time.Sleep, based on a timerfd. In an idle process, time.Sleep is up to a millisecond late,
// which is as long as a whole request takes. nanosleep(2) is not used, because it would keep other goroutines from
// running.
func Sleep(d time.Duration) {
	if d <= 0 {
		return
	}
	end := time.Now().Add(d)
	if t, ok := timers.Get().(*timer); ok {
		if unix.TimerfdSettime(t.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(d))}, nil) == nil {
			_, _ = t.file.Read(make([]byte, 8))
		}
		timers.Put(t)
	}
	time.Sleep(time.Until(end)) // returns at once, unless the timer has failed
}
