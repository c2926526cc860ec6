package process

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// savedSnapshot returns the path of a snapshot of a new cluster.
func savedSnapshot(t *testing.T, name string) string {
	t.Helper()
	m, file := startSingle(t, "n1"), filepath.Join(t.TempDir(), name)
	ready(t, m)
	if out, code := muster(t, "snapshot", "save", file, "--endpoint", m.Client); code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	m.Kill()
	return file
}

// Scripts for etcdutl often restore without --name, and then start the member under its usual name.
func TestMemberStartsAfterARestoreWithoutAName(t *testing.T) {
	t.Parallel()
	m := newMember(t, "cp1")
	if out, code := muster(t, "snapshot", "restore", savedSnapshot(t, "a.db.gz"), "--data-dir", m.Dir); code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	m.run("serve", "--data-dir", m.Dir, "--listen", m.Client, "--peer-listen", m.Peer)
	ready(t, m)
	m.term()
	refused(t, m, exitData, `belongs to "default"`)
	m.asEtcd("new", m)
	ready(t, m)
	m.term()
	m.start() // without etcd's flags, which works because the new name is stored
	ready(t, m)
}

func TestInterruptedSnapshotCommandsLeaveNoFiles(t *testing.T) {
	t.Parallel()
	content, err := os.ReadFile(savedSnapshot(t, "a.db"))
	if err != nil {
		t.Fatal(err)
	}
	tmp, program := t.TempDir(), newMember(t, "n1").Program
	for _, args := range [][]string{{"snapshot", "status", "-"}, {"restore", "-", "--data-dir", filepath.Join(tmp, "data")}} {
		cmd := exec.Command(program, args...)
		cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
		in, err := cmd.StdinPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		in.Write(append(content, make([]byte, 4<<20)...)) // more than a pipe holds, so the command is reading on return
		cmd.Process.Signal(syscall.SIGTERM)
		cmd.Wait()
		if args[0] == "restore" { // it leaves only the mark that keeps a member from starting
			if err := errors.Join(os.Remove(filepath.Join(tmp, "data", "assembling")), os.Remove(filepath.Join(tmp, "data"))); err != nil {
				t.Error(err)
			}
		}
		if left, _ := os.ReadDir(tmp); cmd.ProcessState.ExitCode() != 1 || len(left) > 0 {
			t.Errorf("muster %s: %v, and left %v", args, cmd.ProcessState, left)
		}
	}
}
