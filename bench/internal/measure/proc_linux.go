package measure

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Process returns the resource usage of a process.
func Process(pid int) (Usage, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return Usage{}, fmt.Errorf("read the memory of process %d: %w", pid, err)
	}
	u, err := parseStatus(string(status))
	if err != nil {
		return Usage{}, fmt.Errorf("read the memory of process %d: %w", pid, err)
	}
	// This is the clock that clock_getcpuclockid(3) returns. It counts nanoseconds, while
	// /proc/PID/stat counts ticks of 10 ms.
	clock := int32(^pid<<3 | 2)
	var t unix.Timespec
	if err := unix.ClockGettime(clock, &t); err != nil {
		return Usage{}, fmt.Errorf("read the CPU time of process %d: %w", pid, err)
	}
	u.CPU = time.Duration(t.Nano())
	return u, nil
}

// parseStatus reads the resident memory and its peak from the text of proc_pid_status(5).
func parseStatus(status string) (u Usage, err error) {
	for name, bytes := range map[string]*int64{"VmRSS": &u.RSS, "RssAnon": &u.Anonymous, "VmHWM": &u.PeakRSS} {
		_, kib, _ := strings.Cut(status, "\n"+name+":")
		if _, err := fmt.Sscan(kib, bytes); err != nil {
			return Usage{}, fmt.Errorf("field %s: %w", name, err)
		}
		*bytes <<= 10
	}
	return u, nil
}

// ResetPeak sets the PeakRSS of a process to its present resident memory.
func ResetPeak(pid int) error {
	return os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)
}

// Self returns the resource usage of this process.
func Self() (Usage, error) { return Process(os.Getpid()) }

func fdatasync(f *os.File) error { return syscall.Fdatasync(int(f.Fd())) }
