package delay

import (
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// notification is struct seccomp_notif of seccomp_unotify(2).
type notification struct {
	id uint64
	_  [72]byte
}

// response is struct seccomp_notif_resp.
type response struct {
	id    uint64
	_     [12]byte
	flags uint32
}

// Syncs runs a process with each fsync and fdatasync delayed by d.Duration. Concurrent delays overlap, as on a network
// disk. The start function must launch the process from the calling goroutine, and return a channel that is closed when
// the process exits. Syncs needs Linux 5.19, but no privileges.
func (d *Delay) Syncs(start func() (ended <-chan struct{}, err error)) error {
	return d.systemCalls(start, unix.SYS_FSYNC, unix.SYS_FDATASYNC)
}

// Reads is like [Delay.Syncs], but delays each pread and preadv. It doesn't delay reads of a file that is mapped
// into memory. A process can have only one of the two delays.
func (d *Delay) Reads(start func() (ended <-chan struct{}, err error)) error {
	return d.systemCalls(start, unix.SYS_PREAD64, unix.SYS_PREADV)
}

// systemCalls calls start, and delays the system calls with the numbers a and b in the started process.
func (d *Delay) systemCalls(start func() (ended <-chan struct{}, err error), a, b uint32) error {
	started := make(chan error)
	go func() {
		// The child process inherits the seccomp filter from this thread. The filter can't be removed, so no other
		// goroutine may use the thread again. The thread must not exit either: Linux would then send the parent-death
		// signal to every process that was ever started from it. So lock the thread, and finally block forever.
		runtime.LockOSThread()
		defer func() { select {} }()
		listener, err := installFilter(a, b)
		if err != nil {
			started <- fmt.Errorf("install a seccomp filter: %w", err)
			return
		}
		defer listener.Close()
		conn, _ := listener.SyscallConn() // fails only for a nil file
		go d.serve(conn)
		ended, err := start()
		started <- err
		if err == nil {
			<-ended
		}
	}()
	return <-started
}

// installFilter installs a seccomp filter that intercepts system calls a and b in this thread and its children. Each
// intercepted call blocks until it is answered through the returned file.
func installFilter(a, b uint32) (*os.File, error) {
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the number of the system call
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: a, Jt: 2},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: b, Jt: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return nil, err
	}
	// Without WAIT_KILLABLE_RECV, each preemption signal from Go's scheduler would restart the delay.
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return nil, errno
	}
	err := unix.SetNonblock(int(fd), true) // so that Go's poller waits for the file
	return os.NewFile(fd, "seccomp"), err
}

// serve receives intercepted system calls, and resumes each after the delay. It returns when the listener is closed.
func (d *Delay) serve(listener syscall.RawConn) {
	receive := func(fd uintptr) (done bool) {
		for readable(fd) { // the ioctl blocks even on a non-blocking file
			var n notification
			if ioctl(fd, unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(&n)) { // fails if a signal has restarted the call
				go d.resume(listener, n.id, time.Now())
			}
		}
		return false
	}
	// Loop until the listener is closed, which is the only case in which Control fails. An error of Read doesn't prove
	// that, because Read also fails after a spurious POLLERR; see readable.
	for listener.Control(func(fd uintptr) { receive(fd) }) == nil {
		_ = listener.Read(receive)
	}
}

// resume lets a system call continue after the delay, unless its process has ended.
func (d *Delay) resume(listener syscall.RawConn, id uint64, begin time.Time) {
	d.wait(begin)
	r := response{id: id, flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
	_ = listener.Control(func(fd uintptr) { ioctl(fd, unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&r)) })
}

// readable reports whether a notification is pending.
func readable(fd uintptr) bool {
	for {
		fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		// Retry after POLLERR, which only means that a signal arrived while poll waited for the seccomp filter's lock.
		if _, err := unix.Poll(fds, 0); err == nil && fds[0].Revents&unix.POLLERR == 0 {
			return fds[0].Revents&unix.POLLIN != 0
		}
	}
}

// ioctl reports whether the request succeeded.
func ioctl(fd, request uintptr, arg unsafe.Pointer) bool {
	for {
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(arg)); errno != unix.EINTR {
			return errno == 0
		}
	}
}
