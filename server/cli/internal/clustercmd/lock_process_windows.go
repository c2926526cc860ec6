package clustercmd

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"unsafe"

	"golang.org/x/sys/windows"
)

// notifyStop relays termination signals to c.
func notifyStop(c chan<- os.Signal) { signal.Notify(c, os.Interrupt, syscall.SIGTERM) }

func isolate(*exec.Cmd) {}

func resume(*os.Process) {}

// signalGroup always kills p, because Windows can't send any other signal.
func signalGroup(p *os.Process, _ os.Signal) {
	_ = p.Kill() // fails if it has ended
}

// startWork starts the command of a guard. exited receives its exit code, and then allGone is closed. The guard and its
// descendants form a job, which Windows kills when the guard exits.
func startWork(cmd *exec.Cmd) (exited chan int, allGone chan struct{}, err error) {
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	job, err := windows.CreateJobObject(nil, nil)
	if err == nil {
		_, err = windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
			uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	}
	if err == nil {
		err = windows.AssignProcessToJobObject(job, windows.CurrentProcess())
	}
	if err != nil {
		return nil, nil, fmt.Errorf("create a job object: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return nil, nil, err
	}
	exited, allGone = make(chan int), make(chan struct{})
	go func() {
		defer close(allGone)
		_ = cmd.Wait() // the exit code says whether it has failed
		exited <- cmd.ProcessState.ExitCode()
	}()
	return exited, allGone, nil
}
