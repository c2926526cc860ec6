package cli

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// memberOrigins are the ways in which a data directory gets its subdirectory member.
var memberOrigins = map[string]func(m *etcdMember){
	"created":  func(*etcdMember) {},
	"imported": (*etcdMember).restore,
	"restored": func(m *etcdMember) { m.restoreSnapshot(emptySnapshot(m.t)) },
	"created without etcd's flags": func(m *etcdMember) {
		m.startPlain()
		m.await("written", "put", "other", "value")
		m.stop()
	},
}

func emptySnapshot(t testing.TB) string {
	m, file := newEtcdMember(t, "a"), filepath.Join(t.TempDir(), "empty.db")
	m.start()
	m.await("saved", "snapshot", "save", file)
	m.stop()
	return file
}

func (m *etcdMember) restoreSnapshot(file string) {
	m.t.Helper()
	if code, _, stderr := runMuster(nil, "snapshot", "restore", file, "--data-dir", m.dir, "--name", m.name); code != cmdline.ExitOK {
		m.t.Fatalf("exit %d, %s", code, stderr)
	}
}

// startPlain starts the member without etcd's flags.
func (m *etcdMember) startPlain() {
	m.running = start(m.t, "serve", "--single", "--name", m.name, "--data-dir", m.dir, "--listen", m.client, "--peer-listen", m.peer)
}

// shell runs a command line in the data directory.
func (m *etcdMember) shell(line string) {
	m.t.Helper()
	cmd := exec.CommandContext(m.t.Context(), "sh", "-c", line)
	cmd.Dir = m.dir
	if out, err := cmd.CombinedOutput(); err != nil {
		m.t.Fatalf("%s: %v: %s", line, err, out)
	}
}

// refusal waits until the start is refused for the given cause, and returns the message.
func (m *etcdMember) refusal(cause string) string {
	m.t.Helper()
	code, message := m.running.wait(), m.running.stderr.String()
	message = cmp.Or(testproc.LastError(message), message) // the log is JSON only under etcd's flags
	if code != cmdline.ExitData || !strings.Contains(message, cause) {
		m.t.Fatalf("exit %d, want a refusal with %q: %s", code, cause, message)
	}
	return message
}

// follow runs the command line in a message that begins with prefix.
func (m *etcdMember) follow(message, prefix string) {
	m.t.Helper()
	line := regexp.MustCompile(`(?m)^  ` + prefix + `.*$`).FindString(message)
	if line == "" {
		m.t.Fatalf("no command %q in: %s", prefix, message)
	}
	m.shell(line)
}

// expectData starts the member, and checks that it has the key of serveAlone.
func (m *etcdMember) expectData() {
	m.t.Helper()
	m.start()
	m.await("value", "get", "key")
	m.stop()
}

// expectExists checks the answer that k0s and OpenShift get when they test whether the member exists.
func (m *etcdMember) expectExists(want bool) {
	m.t.Helper()
	_, snapErr := os.Stat(m.path("member/snap"))
	db, err := os.Stat(m.path("member/snap/db"))
	if openShift, k0s := snapErr == nil, err == nil && !db.IsDir(); openShift != want || k0s != want {
		m.t.Fatalf("member/snap exists: %v, member/snap/db exists: %v, want %v", openShift, k0s, want)
	}
}

const missingHere = "they are missing here"

func TestStartOnMemberAloneIsRefused(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for name, origin := range memberOrigins {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				old := newEtcdMember(t, "a")
				origin(old)
				old.serveAlone()
				old.expectExists(true)
				for _, transfer := range []string{"cp -r", "cp -a", "mv"} {
					m := newEtcdMember(t, "a")
					m.shell(transfer + " " + old.path("member") + " .")
					m.startPlain()
					m.refusal(missingHere)
					m.start("--force-new-cluster")
					message := m.refusal(missingHere)
					if _, err := os.Stat(m.path("force-new-cluster")); err == nil {
						t.Error("the refused start has used up --force-new-cluster")
					}
					m.follow(message, "cp -a")
					m.expectData()
				}
			})
		})
	}
}

func TestWaysOutOfMemberAlone(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		file := emptySnapshot(t)
		for _, name := range []string{"created", "imported"} {
			old := newEtcdMember(t, "a")
			memberOrigins[name](old)
			old.serveAlone()
			ways := []func(m *etcdMember, message string){
				func(m *etcdMember, message string) { m.follow(message, "rm -rf") },
				func(m *etcdMember, _ string) { m.restoreSnapshot(file) },
			}
			for _, way := range ways {
				m := newEtcdMember(t, "a")
				m.shell("cp -r " + old.path("member") + " .")
				m.start()
				way(m, m.refusal(missingHere))
				m.expectEmpty()
			}
			const want = "has no data of etcd"
			if _, _, stderr := runCommand(t, nil, "restore", old.dir, "--data-dir", t.TempDir()); !strings.Contains(stderr, want) {
				t.Errorf("the import of a directory that was %s doesn't say %q: %s", name, want, stderr)
			}
		}
	})
}

// The data beside the subdirectory is then not the data that the operator meant to put there.
func TestCopyOverAMemberIsRefused(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, name := range []string{"created", "imported"} {
		for how, line := range map[string]string{
			"an earlier copy overwrites it": "cp -r earlier/. member",
			"an earlier copy replaces it":   "rm -r member && cp -a earlier member",
			"another member overwrites it":  "cp -r other/member .",
		} {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				bubble.Loopback(t, func(t testing.TB) {
					m, other := newEtcdMember(t, "a"), newEtcdMember(t, "a")
					other.dir = m.path("other")
					memberOrigins[name](m)
					memberOrigins[name](other)
					other.serveAlone()
					m.expectEmpty()
					m.shell("cp -r member earlier")
					m.serveAlone()
					m.shell(line)
					m.start()
					m.follow(m.refusal("replaced by a copy"), "rm")
					m.expectData()
					m.expectExists(true)
				})
			})
		}
	}
}

func TestInstallersSeeWhetherAMemberExists(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		waitForOthers := func() {
			m.start("--initial-cluster", "a=http://"+m.peer+",b=http://"+nobody(t))
			m.await("stage", "why", "--output=json")
			m.stop()
		}
		waitForOthers()
		waitForOthers()
		m.expectExists(false)

		m.shell("rm -r member")
		m.serveAlone()
		m.expectExists(true)
		m.shell("rm -r member/snap") // this is no wipe
		m.expectData()
		m.expectExists(true)

		m.shell("rm -r member")
		waitForOthers()
		m.expectExists(false)

		m.shell("rm -r member")
		m.restoreSnapshot(emptySnapshot(t))
		m.expectExists(true)
	})
}

// A crash must not leave files that the next start takes for a copy.
func TestStartAfterACrashWhileMemberWasWritten(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		// The placeholder was written, but the record doesn't describe it yet.
		m.shell(`mkdir member && touch member/muster.txt && echo '{"created":"2026-01-01T00:00:00Z"}' > etcd-member.json`)
		m.serveAlone()
		// The stub was written, but the record doesn't describe it yet.
		m.editRecord(func(record map[string]any) { record["member"] = map[string]any{"content": "placeholder"} })
		m.expectData()
		// The record lists the next mark, which was not written.
		m.editRecord(func(record map[string]any) { record["marks"] = append(record["marks"].([]any), "next") })
		m.expectData()
	})
}
