package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// These loopback addresses are reserved for the tests, and refuse connections.
var (
	refusingA, refusingB = os.Getenv("REFUSING_A"), os.Getenv("REFUSING_B")
	refusingPort         = strings.TrimPrefix(refusingA, "127.0.0.1:")
)

// runTodaysProgram replaces run in the source of a release. It runs today's program as a process, and returns its
// exit code. The types of env and of the signals differ between releases.
func runTodaysProgram[S any](args []string, in io.Reader, out, stderr io.Writer, env any, signals chan S) int {
	return runTodaysProgramAs("muster", args, in, out, stderr, env, signals)
}

// runTodaysProgramAs is like runTodaysProgram, but starts the program under the given name.
func runTodaysProgramAs[S any](name string, args []string, in io.Reader, out, stderr io.Writer, env any, signals chan S) int {
	cmd := exec.Command(os.Getenv("TODAYS_PROGRAM"), args...)
	cmd.Args[0] = name
	type writeOnly struct{ io.Writer } // hides ReadFrom, which would bypass a test's Write
	cmd.Stdout, cmd.Stderr, cmd.Env = writeOnly{out}, writeOnly{stderr}, os.Environ()
	if len(args) > 0 && args[0] == "serve" && !slices.Contains(args, "--etcd-flags") {
		cmd.Env = append(cmd.Env, "MUSTER_LISTEN=127.0.0.1:0", "MUSTER_PEER_LISTEN=127.0.0.1:0")
	}
	switch env := env.(type) {
	case []string:
		cmd.Env = append(cmd.Env, env...)
	case map[string]string:
		for name, value := range env {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}
	if strings.HasSuffix(fmt.Sprintf("%T", out), ".fullDisk") { // a pipe would accept the output
		full := mustSucceed(os.OpenFile("/dev/full", os.O_WRONLY, 0))
		defer full.Close()
		cmd.Stdout = full
	}
	if file, ok := in.(*os.File); ok {
		cmd.Stdin = file
	} else if in != nil { // with cmd.Stdin, Wait would wait for the end of the input
		pipe := mustSucceed(cmd.StdinPipe())
		go func() {
			io.Copy(pipe, in)
			pipe.Close()
		}()
	}
	runtime.LockOSThread() // the process is killed when this thread ends
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		panic(err)
	}
	running, exited := context.WithCancel(context.Background())
	go func() {
		cmd.Wait()
		exited()
	}()
	for {
		select {
		case s := <-signals:
			signal, ok := any(s).(os.Signal)
			if !ok {
				signal = os.Interrupt
			}
			cmd.Process.Signal(signal)
		case <-running.Done():
			return cmd.ProcessState.ExitCode()
		}
	}
}

// openTerminal returns the two ends of a new pseudoterminal.
func openTerminal() (keyboard, input *os.File) {
	keyboard = mustSucceed(os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0))
	if err := unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		panic(err)
	}
	number := mustSucceed(unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN))
	return keyboard, mustSucceed(os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0))
}

// setDemoAddrs makes the demo in dir use the given addresses, two for each member.
func setDemoAddrs(dir string, addrs []string) {
	var members []string
	for pair := range slices.Chunk(addrs, 2) {
		members = append(members, fmt.Sprintf(`{"name":"n%d","client":%q,"peer":%q}`, len(members)+1, pair[0], pair[1]))
	}
	list := "[" + strings.Join(members, ",") + "]"
	if err := os.WriteFile(filepath.Join(dir, "demo.json"), []byte(list), 0o600); err != nil {
		panic(err)
	}
}

func mustSucceed[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
