package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/etcd/etcddir"
)

// test/etcd/procedures starts a real etcd on fenced and exported directories.

// export runs `muster export-etcd`, and checks its exit code and that its output contains text.
func (m *etcdMember) export(want cmdline.ExitCode, text string, flags ...string) (stderr string) {
	m.t.Helper()
	time.Sleep(time.Second) // the directories for previous files are named after the time
	code, out, stderr := runCommand(m.t, nil, append([]string{"export-etcd", "--data-dir", m.dir}, flags...)...)
	if code != want || !strings.Contains(out+stderr, text) {
		m.t.Fatalf("exit %d, want %d and %q: %s%s", code, want, text, out, stderr)
	}
	return stderr
}

// expectFenced checks whether the data directory has files that etcd could open.
func (m *etcdMember) expectFenced(want bool) {
	m.t.Helper()
	d, err := etcddir.Open(m.dir, "")
	if err == nil {
		m.check(d.Close())
	}
	if (err != nil) != want {
		m.t.Fatalf("opening etcd's files: %v; want fenced: %v", err, want)
	}
}

func (m *etcdMember) editRecord(edit func(record map[string]any)) {
	m.t.Helper()
	var record map[string]any
	b, err := os.ReadFile(m.path("etcd-member.json"))
	m.check(err, json.Unmarshal(b, &record))
	edit(record)
	b, err = json.Marshal(record)
	m.check(err, os.WriteFile(m.path("etcd-member.json"), b, 0o600))
}

// importInPlace imports etcd's files without a start, which leaves them unfenced.
func (m *etcdMember) importInPlace(want cmdline.ExitCode) {
	m.t.Helper()
	time.Sleep(time.Second)
	if code, _, stderr := runCommand(m.t, nil, "restore", m.dir, "--data-dir", m.dir, "--name", m.name); code != want {
		m.t.Fatalf("exit %d, want %d: %s", code, want, stderr)
	}
}

func TestEveryKindOfDirectoryIsFencedAndCanBeExported(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	origins := map[string]func(*etcdMember){
		"restored beside etcd's files": func(m *etcdMember) { m.restore(); m.restoreSnapshot(emptySnapshot(m.t)) },
		"imported before the start":    func(m *etcdMember) { m.restore(); m.importInPlace(cmdline.ExitOK) },
	}
	maps.Copy(origins, memberOrigins)
	for name, origin := range origins {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				m := newEtcdMember(t, "a")
				origin(m)
				m.serveAlone()
				for range 2 {
					m.expectFenced(true)
					m.export(cmdline.ExitOK, "is now the data directory of the etcd member a")
					m.expectFenced(false)
					m.export(cmdline.ExitOK, "already")
					m.expectData()
				}
			})
		})
	}
}

func TestStartContinuesAnInterruptedFence(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	const (
		stage = "mkdir -p etcd-fence.tmp/member/snap && cp %s/member/snap/db etcd-fence.tmp/member/snap"
		out   = " && mkdir etcd-before-crash && mv member etcd-before-crash"
		in    = " && mv etcd-fence.tmp/member ."
	)
	for _, done := range []string{stage, stage + " && rm -r etcd-fence.tmp", stage + out, stage + out + in} {
		bubble.Loopback(t, func(t testing.TB) {
			m, fenced := newEtcdMember(t, "a"), newEtcdMember(t, "a")
			fenced.serveAlone()
			m.restore()
			m.importInPlace(cmdline.ExitOK)
			m.editRecord(func(r map[string]any) {
				r["swap"] = map[string]any{"in": "etcd-fence.tmp", "out": "etcd-before-crash"}
			})
			m.shell(fmt.Sprintf(done, fenced.dir))
			m.serveAlone()
			m.expectFenced(true)
			m.expectData()
			m.shell("test -f etcd-before-*/member/snap/db && test ! -e etcd-fence.tmp")
		})
	}
}

// The files that were moved away look like those of a new restore, but lack the node's writes.
func TestFencedFilesAreNotImportedAgainByMistake(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		m.restore()
		m.serveAlone()
		m.importInPlace(cmdline.ExitData)

		alone := newEtcdMember(t, "a")
		alone.shell("cp -r " + m.dir + "/etcd-before-*/member .")
		alone.start()
		alone.follow(alone.refusal(missingHere), "rm -f")
		alone.expectEmpty()

		m.shell("rm -r member && cp -r etcd-before-*/member .")
		m.export(cmdline.ExitData, "after muster's last start")
		m.start()
		m.follow(m.refusal("both muster and etcd"), "mv")
		m.expectData()
	})
}

// An operator may find that the other members are lost only after the first start.
func TestImportCanBeRepeatedUntilTheClusterIsFounded(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		m.restore()
		code, _, stderr := runCommand(t, nil, "restore", m.dir, "--data-dir", m.dir, "--name", m.name, "--cluster", "etcd-cluster",
			"--initial-cluster", "a=http://"+m.peer+",b=http://"+nobody(t))
		if code != cmdline.ExitOK {
			t.Fatalf("exit %d, %s", code, stderr)
		}
		m.start()
		m.await("stage", "why", "--output=json")
		m.stop()
		m.expectFenced(true)
		m.importInPlace(cmdline.ExitOK)
		m.export(cmdline.ExitOK, "etcd's own files again")
		m.expectFenced(false)
		m.serveAlone()
	})
}

func TestExportRefusals(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		m.export(cmdline.ExitData, m.dir)
		m.startPlain()
		m.await("written", "put", "key", "value")
		m.export(cmdline.ExitData, "in use")
		m.stop()
		m.export(cmdline.ExitData, "--initial-cluster a=http://"+m.peer)
		m.export(cmdline.ExitData, "exactly the voters", "--initial-cluster=b=http://"+m.peer)
		m.export(cmdline.ExitUsage, "want NAME=", "--initial-cluster=http://"+m.peer)
		own := "--initial-cluster=a=http://" + m.peer
		m.export(cmdline.ExitData, "--wal-dir", own, "--wal-dir", filepath.Join(m.dir, "missing", "wal"))
		m.shell("mkdir etcd-export.tmp")
		lock, err := fsys.OS.Lock(m.path("etcd-export.tmp/LOCK"))
		m.check(err)
		m.export(cmdline.ExitData, "is running", own)
		m.start()
		m.refusal("is running")
		m.check(lock.Close())
		m.expectData()
		m.shell("test ! -e etcd-export.tmp")

		m.shell("rm -r member") // etcd's error about the stub suggests that
		m.follow(m.export(cmdline.ExitData, "removed"), "rm -f")
		m.expectData()

		m.shell("cp -a . ../intact && rm -r log machine")
		m.export(cmdline.ExitData, "", own)
		m.expectFenced(true)
		m.dir = filepath.Join(m.dir, "..", "intact")
		m.export(cmdline.ExitOK, "is now", own)
		m.expectData()
	})
}
