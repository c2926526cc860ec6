package clustercmd

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// The guard is a second process of this program, which `muster lock` starts as the parent of the command. The guard
// stops the command and all its descendants before the lock is released or expires, even if `muster lock` is killed or
// frozen. When they have exited, the guard exits with the command's exit code.
//
// `muster lock` writes a [deadline] to the guard's standard input after each renewal of the lease. EOF on that input
// means that the lock is lost.

// guardName is the guard's name in os.Args[0]. It doesn't contain "muster", so `pkill -9 muster` spares the guard.
const guardName = "lock-guard"

// init runs the guard if this process is one. So any program that links `muster lock`, even a test, can be its guard.
func init() {
	if len(os.Args) > 1 && os.Args[0] == guardName {
		code, err := guard(os.Stdin, os.Args[1:])
		if err != nil {
			fmt.Fprintln(os.Stderr, "muster:", err)
			code = int(cmdline.ExitFailed)
		}
		os.Exit(code)
	}
}

// deadline tells the guard when to stop the command, unless a later deadline arrives first.
type deadline struct {
	// Term is the time for SIGTERM, in Unix nanoseconds. A duration would be wrong if the sender froze before writing it.
	Term int64
	// Grace is the time from SIGTERM to SIGKILL.
	Grace time.Duration
}

const (
	// linger is how long a command's descendants may run on after the command has exited. For example, a tee may still
	// have to write the command's last output.
	linger = time.Second
	// killInterval is the time between two searches for processes to kill.
	killInterval = 10 * time.Millisecond
)

// guard runs a command, and returns its exit code once the command and its descendants have ended.
func guard(holder io.Reader, command []string) (code int, err error) {
	runtime.LockOSThread() // Linux kills the command when the thread that started it exits
	signals := make(chan os.Signal, 2)
	notifyStop(signals)
	deadlines := make(chan deadline)
	go func() {
		defer close(deadlines)
		for d := (deadline{}); binary.Read(holder, binary.BigEndian, &d) == nil; {
			deadlines <- d
		}
	}()
	d := <-deadlines
	if time.Now().UnixNano() >= d.Term {
		return int(cmdline.ExitUnknown), nil
	}
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	exited, allGone, err := startWork(cmd)
	if err != nil {
		return 0, err
	}

	term := time.After(time.Until(time.Unix(0, d.Term)))
	var lingered, kill <-chan time.Time
	for {
		terminate := false
		select {
		case <-allGone:
			return code, nil
		case code = <-exited:
			lingered = time.After(linger)
		case s := <-signals:
			signalGroup(cmd.Process, s)
		case next, held := <-deadlines:
			if held {
				d, term = next, time.After(time.Until(time.Unix(0, next.Term)))
			} else {
				deadlines, kill = nil, time.After(0)
			}
		case <-term:
			terminate = true
		case <-lingered:
			terminate = true
		case <-kill: // repeat this, because a process may start another one before it is killed
			signalWork(cmd.Process, syscall.SIGKILL)
			kill = time.After(killInterval)
		}
		if terminate && kill == nil {
			kill = time.After(min(d.Grace, time.Until(time.Unix(0, d.Term).Add(d.Grace))))
			signalWork(cmd.Process, syscall.SIGTERM)
		}
	}
}

// exitCode returns the exit code that a shell reports for a process.
func exitCode(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}
	return status.ExitStatus()
}
