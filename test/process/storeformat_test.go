package process

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const format2 = "--store-format=2"

// awaitFormat2 waits until m has switched its cluster to store format 2.
func (m *member) awaitFormat2() {
	m.t.Helper()
	eventually(m.t, "the cluster switches", func() bool { return strings.Contains(m.Output(), "has switched to store format 2") })
}

// expectBlobFiles checks whether m's store has blob files.
func (m *member) expectBlobFiles(want bool) {
	m.t.Helper()
	if files, _ := filepath.Glob(filepath.Join(m.Dir, "machine", "db-*", "*.blob")); len(files) > 0 != want {
		m.t.Fatalf("%s has the blob files %q", m.Name, files)
	}
}

// An upgraded cluster with large values can go back to 0.4.0 until its operator asks for store format 2. After that,
// only a snapshot in etcd's format leads back.
func TestStoreFormat2PreventsADowngrade(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.V04.Muster(t)
	t.Parallel()
	m, text := newMember(t, "n1", "--single"), strings.Repeat("compressible ", 1000)
	start := func(program string, flags ...string) {
		m.Program = program
		m.start(flags...)
		ready(t, m)
	}
	write := func() {
		putRandomValues(t, m)
		put(t, dial(t, m), "text", text)
	}
	save := func(flags ...string) (file string) {
		file = filepath.Join(t.TempDir(), "saved")
		m.command(append([]string{"snapshot", "save", file}, flags...)...)
		return file
	}
	expectValues := func(m *member) {
		scanRandomValues(t, m)
		if get(t, dial(t, m), "text") != text {
			t.Errorf("%s has a wrong value", m.Name)
		}
		m.term()
	}

	start(released)
	m.term()
	start(today)
	write()
	expectValues(restoreWith(t, released, save("--format=native")))
	write()
	m.Kill() // so the release applies today's commands
	m.expectBlobFiles(false)
	start(released)
	expectValues(m)

	start(today, format2)
	m.awaitFormat2()
	write()
	plain, native := save(), save("--format=native")
	m.term()
	m.expectBlobFiles(true)
	m.Program = released
	refused(t, m, exitData, "store-format-2")
	start(today)
	expectValues(m)

	out, err := exec.CommandContext(t.Context(), released, "restore", native, "--name=n1", "--data-dir", t.TempDir()).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "has format 2") {
		t.Errorf("the release restores a native file with blob files: %v\n%s", err, out)
	}
	expectValues(restoreWith(t, released, plain))
	runProgram(t, today, "snapshot", "convert", native, native+".db")
	expectValues(restoreWith(t, released, native+".db"))
}
