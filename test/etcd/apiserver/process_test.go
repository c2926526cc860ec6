package apiserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

// process is a program that is started, ended and started again, with the same
// command and one log.
type process struct {
	t    *testing.T
	args []string
	log  string
	cmd  *exec.Cmd
	done chan struct{} // closed when cmd has ended
}

func newProcess(t *testing.T, name string, args ...string) *process {
	p := &process{t: t, args: args, log: filepath.Join(t.TempDir(), name+".log")}
	if *logs != "" {
		p.log = filepath.Join(*logs, name+".log")
	}
	t.Cleanup(func() {
		p.end(syscall.SIGKILL)
		if t.Failed() {
			t.Logf("the end of the log of %s:\n%s", name, p.tail())
		}
	})
	return p
}

func (p *process) start() {
	out, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		p.t.Fatal(err)
	}
	defer out.Close()
	p.cmd = exec.Command(p.args[0], p.args[1:]...)
	p.cmd.Stdout, p.cmd.Stderr = out, out
	if err := p.cmd.Start(); err != nil {
		p.t.Fatal(err)
	}
	p.done = make(chan struct{})
	go func(cmd *exec.Cmd, done chan struct{}) {
		_ = cmd.Wait() // killed, mostly
		close(done)
	}(p.cmd, p.done)
}

// end sends a signal and returns when the process has ended.
func (p *process) end(how syscall.Signal) {
	if p.cmd == nil {
		return
	}
	_ = p.cmd.Process.Signal(how) // it may have ended
	select {
	case <-p.done:
	case <-time.After(90 * time.Second):
		_ = p.cmd.Process.Kill()
		<-p.done
		p.t.Errorf("%s did not end on %v", p.args[0], how)
	}
	p.cmd = nil
}

func (p *process) tail() string {
	text, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(text[max(0, len(text)-4000):])
}

// addrs reserves n addresses on this machine until the test ends. As in muster's package loopback, a socket
// is bound to each and does not listen. Only Linux lets a server bind such an address.
func addrs(t *testing.T, n int) []string {
	var out []string
	for range n {
		syscall.ForkLock.RLock()
		fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
		if err == nil {
			syscall.CloseOnExec(fd)
		}
		syscall.ForkLock.RUnlock()
		if err != nil {
			t.Fatal(err)
		}
		if runtime.GOOS == "linux" {
			t.Cleanup(func() { syscall.Close(fd) })
		} else {
			defer syscall.Close(fd)
		}
		reuseErr := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
		bindErr := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}})
		bound, err := syscall.Getsockname(fd)
		if err = errors.Join(reuseErr, bindErr, err); err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprint("127.0.0.1:", bound.(*syscall.SockaddrInet4).Port))
	}
	return out
}

// fetch returns the body of a GET of url, or the error text, and whether the status was
// 200.
func fetch(c *http.Client, url string) (string, bool) {
	resp, err := c.Get(url)
	if err != nil {
		return err.Error(), false
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return string(text), err == nil && resp.StatusCode == http.StatusOK
}

// await waits for a state. This module does not depend on muster, so it uses Kubernetes' own polling.
func await(t *testing.T, what string, within time.Duration, is func() bool) {
	t.Helper()
	done := func(context.Context) (bool, error) { return is(), nil }
	if wait.PollUntilContextTimeout(context.Background(), 100*time.Millisecond, within, true, done) != nil {
		t.Fatalf("not within %v: %s", within, what)
	}
}
