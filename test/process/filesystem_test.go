package process

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// lackingProgram returns a script that runs program as if no file system had any optional operation.
func lackingProgram(t *testing.T, program string) string {
	t.Helper()
	needRoot(t, "strace")
	const calls = "linkat,symlinkat,fallocate,sync_file_range,fchmod,fchmodat,fchown,fchownat,utimensat,statx,statfs,copy_file_range"
	path := filepath.Join(t.TempDir(), "muster")
	script := fmt.Sprintf("#!/bin/sh\nexec strace -D -f -qq --seccomp-bpf -o /dev/null -e trace=%s -e inject=%[1]s:error=EPERM '%s' \"$@\"\n",
		calls, program)
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestMemberNeedsNoOptionalOperationOfItsFileSystem(t *testing.T) {
	m := newMember(t, "n1")
	m.Program = lackingProgram(t, m.Program)
	start := func() {
		m.asEtcd("new", m)
		ready(t, m)
	}
	start()
	random := make([]byte, 1<<20) // random, because commands are compressed
	rand.Read(random)
	client, value := dial(t, m), string(random)
	for i := range 70 { // more than the log holds between two snapshots
		put(t, client, fmt.Sprint("key", i), value)
	}
	eventually(t, "the member has taken a snapshot", func() bool {
		tables, _ := filepath.Glob(filepath.Join(m.Dir, "snapshot", "image-*", "*", "db", "*.sst"))
		return len(tables) > 0
	})
	m.Kill()
	start()
	file := filepath.Join(t.TempDir(), "saved.db")
	run(t, m.Program, "snapshot", "save", file, "--endpoint", m.Client)
	m.Kill()

	m.Dir = filepath.Join(t.TempDir(), "restored")
	run(t, m.Program, "snapshot", "restore", file, "--data-dir", m.Dir, "--name", m.Name)
	start()
	if get(t, dial(t, m), "key69") != value {
		t.Error("the restored member lacks the last key")
	}
}
