//go:build unix

package snapshot

import (
	"os"
	"os/exec"
	"syscall"
)

// removeAtExit starts a shell that removes dir when this process ends, unless cancel is called first.
func removeAtExit(dir string) (cancel func()) {
	// The shell blocks on stdin until this process exits. It ignores SIGTERM, which a service manager may send then.
	sh := exec.Command("/bin/sh", "-c", `trap '' HUP INT TERM; read -r line; command -p rm -rf -- "$dir"`)
	sh.Env, sh.Stderr = []string{"dir=" + dir}, os.Stderr
	sh.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // to survive a kill of the process group
	if _, err := sh.StdinPipe(); err != nil || sh.Start() != nil {
		return func() {}
	}
	return func() {
		_ = sh.Process.Kill()
		_ = sh.Wait()
	}
}
