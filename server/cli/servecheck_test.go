package cli

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// filesBelow returns the size and the time of change of each file and directory below dir.
func filesBelow(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			files[path] = fmt.Sprint(info.Size(), info.ModTime())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// checkSettings runs `muster serve --check`, and fails the test if that changes anything below dir.
func checkSettings(t *testing.T, dir string, args ...string) (code cmdline.ExitCode, stderr string) {
	t.Helper()
	before := filesBelow(t, dir)
	code, _, stderr = runMuster(nil, append([]string{"serve", "--check"}, args...)...)
	if after := filesBelow(t, dir); !maps.Equal(before, after) {
		t.Errorf("the check has changed files:\nbefore %v\nafter  %v", before, after)
	}
	return code, stderr
}

func TestCheckRefusesWhatAStartRefuses(t *testing.T) {
	dir, client, peer := t.TempDir(), nobody(t), nobody(t)
	file := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	data, pin, missing := filepath.Join(dir, "data"), filepath.Join(dir, "pin"), filepath.Join(dir, "missing", "file")
	base := []string{"--name", "n1", "--single", "--data-dir", data, "--listen", client, "--peer-listen", peer}
	s := startServe(t, client, slices.Concat(base, []string{"--pin-file", pin})...)
	awaitOutput(t, "leader", "status", "--endpoint", client)
	s.signals <- os.Interrupt
	s.wait()

	junk, fresh := file("junk", "junk"), t.TempDir()
	_, port, _ := strings.Cut(peer, ":")
	for want, args := range map[string][]string{
		"did you mean":           {"--config", file("muster.yaml", "quota-backend-byte: 1")},
		"--election-timeout":     {"--election-timeout", "1ms"},
		"--store-format":         {"--store-format", "7"},
		"--token-file":           {"--token-file", junk},
		"TLS for clients":        {"--tls-cert", junk, "--tls-key", junk},
		"TLS between members":    {"--peer-tls-cert", junk, "--peer-tls-key", junk, "--peer-tls-ca", junk},
		"--audit-log":            {"--audit-log", missing},
		"--log-outputs":          {"--log-outputs", dir},
		"pin file":               {"--pin-file", missing},
		"pin refused":            {"--pin-file", pin, "--cluster", "other"},
		`belongs to "n1"`:        {"--name", "n2"},
		"--role":                 {"--single=false", "--witness"},
		"already in use":         {"--listen", peer},
		"listen unix":            {"--listen", "unix://" + missing},
		"not a socket":           {"--listen", "unix://" + junk},
		"these new settings":     {"--peer-listen", "0.0.0.0:" + port, "--peer-advertise", peer},
		"how to found or join":   {"--single=false", "--data-dir", filepath.Join(fresh, "a")},
		"cluster is not founded": {"--data-dir", filepath.Join(fresh, "b"), "--peer-listen", "0.0.0.0:" + port, "--peer-advertise", peer},
	} {
		args = slices.Concat(base, args)
		code, checked := checkSettings(t, dir, args...)
		if code != cmdline.ExitUsage || !strings.Contains(checked, want) {
			t.Errorf("%q: exit code %d, want 2 and %q:\n%s", args, code, want, checked)
			continue
		}
		s := start(t, append([]string{"serve"}, args...)...)
		s.wait()
		if _, message, _ := strings.Cut(checked, "muster: "); !strings.Contains(s.stderr.String(), message) {
			t.Errorf("%q: the check says\n%s\nbut a start says\n%s", args, checked, &s.stderr)
		}
	}
}

// A start accepts these settings, but the member would leave its cluster, or could not rejoin it.
func TestCheckRefusesSettingsThatDoNotFitTheRunningMember(t *testing.T) {
	client, token := nobody(t), muster.NewToken(0)
	base := []string{"--single", "--data-dir", t.TempDir(), "--listen", "http://" + client, "--peer-listen", nobody(t), "--token", token}
	expect := func(want cmdline.ExitCode, message string, args ...string) {
		t.Helper()
		code, _, stderr := runMuster(nil, slices.Concat([]string{"serve", "--check"}, base, args)...)
		if code != want || !strings.Contains(stderr, message) {
			t.Errorf("%q: exit code %d, want %d and %q:\n%s", args, code, want, message, stderr)
		}
	}
	s := startServe(t, client, base...)
	eventually.True(t, "the cluster knows its token", func() bool {
		_, out, _ := runMuster([]string{"MUSTER_TOKEN=" + token}, "token", "list", "--endpoint", "http://"+client)
		return strings.Contains(out, "valid")
	})
	expect(cmdline.ExitOK, "")
	expect(cmdline.ExitUsage, `named "muster"`, "--cluster", "prod")
	expect(cmdline.ExitUsage, "unknown to this member's cluster", "--token", muster.NewToken(0))
	expect(cmdline.ExitUsage, "--data-dir is wrong", "--data-dir", t.TempDir())
	s.signals <- os.Interrupt
	s.wait()

	// After a rename, the new name is the right one.
	s = startServe(t, client, slices.Concat(base, []string{"--cluster", "prod"})...)
	awaitOutput(t, "written", "put", "key", "value", "--endpoint", client)
	expect(cmdline.ExitOK, "", "--cluster", "prod")
	expect(cmdline.ExitUsage, `named "prod"`)
	s.signals <- os.Interrupt
	s.wait()
}

func TestCheckCreatesNothing(t *testing.T) {
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	for _, args := range [][]string{
		{
			"--single", "--data-dir", in("a/b"), "--pin-file", in("pin"), "--audit-log", in("audit"), "--log-outputs", in("log"),
			"--listen", nobody(t) + ",unix://" + in("socket"), "--peer-listen", nobody(t), "--auto-tls", "--backup-to", in("backups"),
		},
		{"--single", "--data-dir", dir, "--listen", nobody(t), "--peer-listen", nobody(t), "--token", muster.NewToken(0)},
		{
			"--etcd-flags", "--data-dir", dir, "--force-new-cluster",
			"--listen-client-urls", "http://" + nobody(t), "--advertise-client-urls", "http://" + nobody(t),
			"--listen-peer-urls", "http://" + nobody(t),
		},
	} {
		if code, stderr := checkSettings(t, dir, args...); code != cmdline.ExitOK {
			t.Errorf("%q: exit code %d\n%s", args, code, stderr)
		}
	}
}

func TestCheckWorksBesideTheMember(t *testing.T) {
	client, peer, token := nobody(t), "http://"+nobody(t), "MUSTER_TOKEN="+muster.NewToken(0)
	for _, args := range [][]string{
		{"--single", "--data-dir", t.TempDir(), "--listen", client, "--peer-listen", peer},
		{
			"--etcd-flags", "--data-dir", t.TempDir(), "--listen-client-urls", "http://" + client, "--advertise-client-urls",
			"http://" + client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
		},
	} {
		s := start(t, append([]string{"serve"}, args...)...)
		awaitOutput(t, "leader", "status", "--endpoint", client)
		for _, env := range [][]string{nil, {token}} {
			if code, _, stderr := runMuster(env, slices.Concat([]string{"serve"}, args, []string{"--check"})...); code != cmdline.ExitOK {
				t.Errorf("%q: exit code %d\n%s", args, code, stderr)
			}
		}
		awaitOutput(t, "written", "put", "key", "value", "--endpoint", client)
		s.signals <- os.Interrupt
		s.wait()
	}
}

// As a setting, --check would make a service exit at once and report success.
func TestCheckIsNoSetting(t *testing.T) {
	code, _, stderr := runMuster(nil, "serve", "--single", "--data-dir", t.TempDir(), "--config", fileWith(t, "check: true"))
	if code != cmdline.ExitUsage || !strings.Contains(stderr, "is no setting") {
		t.Errorf("exit code %d\n%s", code, stderr)
	}
}

// A service's command line may be a shell command, to which no flag can be added.
func TestVariableAsksForACheck(t *testing.T) {
	client, peer := "http://"+nobody(t), "http://"+nobody(t)
	for _, args := range [][]string{
		{"--single", "--listen", client, "--peer-listen", peer},
		{"--etcd-flags", "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer},
	} {
		args = slices.Concat([]string{"serve"}, args, []string{"--data-dir", t.TempDir()})
		if code, stdout, stderr := runMuster([]string{"MUSTER_CHECK=true"}, args...); code != cmdline.ExitOK || !strings.Contains(stdout, "valid") {
			t.Errorf("%q: exit code %d\n%s%s", args, code, stdout, stderr)
		}
	}
}

// A start may import etcd's files or move a member's files away. A check does neither, but refuses the same directories.
func TestCheckLeavesEtcdsDirectoryAlone(t *testing.T) {
	m := newEtcdMember(t, "a")
	expect := func(want cmdline.ExitCode, message string) {
		t.Helper()
		code, stderr := checkSettings(t, m.dir, "--etcd-flags", "--name", m.name, "--data-dir", m.dir,
			"--listen-client-urls=http://"+m.client, "--advertise-client-urls=http://"+m.client,
			"--listen-peer-urls=http://"+m.peer, "--initial-advertise-peer-urls=http://"+m.peer)
		if code != want || !strings.Contains(stderr, message) {
			t.Errorf("exit code %d, want %d and %q:\n%s", code, want, message, stderr)
		}
	}
	m.restore()
	m.check(os.Mkdir(m.path("log"), 0o700)) // for etcd's --log-outputs
	expect(cmdline.ExitUsage, "Rename it")
	m.check(os.RemoveAll(m.dir))
	m.serveAlone()
	expect(cmdline.ExitOK, "")
	m.check(os.RemoveAll(m.path("member")))
	expect(cmdline.ExitOK, "") // a start would wipe the member
	m.restore()
	expect(cmdline.ExitOK, "") // a start would import the files
	m.serveAlone()
	m.check(os.RemoveAll(m.path("member")))
	expect(cmdline.ExitUsage, "member")
}
