package clustercmd

import (
	"errors"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// executable returns a path of this program that works even if an upgrade has replaced its file.
func executable() (string, error) { return "/proc/self/exe", nil }

// becomeSubreaper makes this process the parent of its descendants whose own parent has exited. So a daemon remains a
// descendant. The call can fail only before Linux 3.4, on which Go doesn't run.
func becomeSubreaper() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// prepareGuard sets up this process as the guard, and sets attr for the command that the guard starts.
func prepareGuard(attr *syscall.SysProcAttr) {
	becomeSubreaper()
	attr.Pdeathsig = syscall.SIGKILL
	_ = os.WriteFile("/proc/self/comm", []byte(guardName), 0) // only for ps, which would show "exe"
}

// descendants returns this process's running descendants, except for the spared processes and their descendants.
func descendants(spared []int) (running []procfs.ProcStat) {
	// The search reads a file of each process on the machine, so first check whether there is a child at all.
	if errors.Is(unix.Waitid(unix.P_ALL, 0, nil, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT|unix.WALL, nil), unix.ECHILD) {
		return nil
	}
	all, _ := procfs.AllProcs() // /proc is mounted, because the guard was started through it
	children := map[int][]procfs.ProcStat{}
	for _, p := range all {
		if stat, err := p.Stat(); err == nil && !slices.Contains(spared, p.PID) {
			children[stat.PPID] = append(children[stat.PPID], stat)
		}
	}
	running = children[os.Getpid()]
	for i := 0; i < len(running); i++ {
		running = append(running, children[running[i].PID]...)
		delete(children, running[i].PID) // a reused ID must not cause a cycle
	}
	return slices.DeleteFunc(running, func(p procfs.ProcStat) bool { return p.State == "Z" && p.NumThreads <= 1 })
}

// signalWork sends a signal once to each descendant of the guard. command is the guard's command.
func signalWork(command *os.Process, s syscall.Signal) {
	signalGroup(command, s)
	for _, p := range descendants(nil) {
		if p.PGRP != command.Pid {
			_ = syscall.Kill(p.PID, s) // if that is not permitted, the guard waits for the process
		}
	}
}

// adoptOrphans prepares `muster lock` for the death of the guard that it is about to start. The returned function kills
// the processes that the guard has left behind, and waits until they have exited.
func adoptOrphans() (kill func()) {
	becomeSubreaper()
	var spared []int // children that exist already, such as the tee of `muster lock ... > >(tee log)`
	for _, p := range descendants(nil) {
		spared = append(spared, p.PID)
	}
	return func() {
		for left := descendants(spared); len(left) > 0; left = descendants(spared) {
			for _, p := range left {
				_ = syscall.Kill(p.PID, syscall.SIGKILL)
			}
			time.Sleep(killInterval)
		}
	}
}
