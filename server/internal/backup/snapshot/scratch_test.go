//go:build unix

package snapshot

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/storage/fsys"
)

func TestAKilledProcessLeavesNothing(t *testing.T) {
	if parent := os.Getenv("TEST_SCRATCH_PARENT"); parent != "" {
		t.Fatal(UseScratch(fsys.OS, parent, func(dir string) error {
			if err := os.WriteFile(filepath.Join(dir, "secret"), nil, 0o600); err != nil {
				return err
			}
			syscall.Kill(-os.Getpid(), syscall.SIGKILL) // the child's own process group
			select {}
		}))
	}
	parent := t.TempDir()
	child := exec.Command(os.Args[0], "-test.run", t.Name())
	child.Env = append(os.Environ(), "TEST_SCRATCH_PARENT="+parent)
	child.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := child.CombinedOutput() // also waits for the shell, which shares the output
	if left, _ := os.ReadDir(parent); len(left) > 0 || child.ProcessState.Exited() {
		t.Errorf("the process has ended with %v, and left %v\n%s", err, left, out)
	}
}

func TestOnlyAbandonedDirectoriesAreRemoved(t *testing.T) {
	parent := t.TempDir()
	stays := map[string]bool{parent + "/" + prefix + "old/data": false, parent + "/" + prefix + "new": true, parent + "/other/data": true}
	for dir := range stays {
		os.MkdirAll(dir, 0o700)
	}
	err := UseScratch(fsys.OS, parent, func(inUse string) error {
		stays[inUse] = true
		return UseScratch(fsys.OS, parent, func(string) error {
			for dir, want := range stays {
				if _, err := os.Stat(dir); (err == nil) != want {
					t.Errorf("%s should stay: %t; got %v", dir, want, err)
				}
			}
			return nil
		})
	})
	if err != nil {
		t.Fatal(err)
	}
}
