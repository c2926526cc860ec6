package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// A supervisor starts the member whatever the restore has returned, and the member must not found an empty cluster.
func TestNoMemberStartsAfterAFailedRestore(t *testing.T) {
	const good = releasedFiles + "cfc75f0/store.snapshot"
	content, err := os.ReadFile(good)
	if err != nil {
		t.Fatal(err)
	}
	truncated, empty := fileWith(t, string(content[:len(content)/2])), t.TempDir()
	addrs := loopback.Addrs(t, 2)
	serve := fmt.Sprintf("serve --check --name n1 --single --listen %s --peer-listen %s", addrs[0], addrs[1])
	etcd := fmt.Sprintf("serve --check --etcd-flags --name n1 --listen-client-urls http://%s --advertise-client-urls http://%[1]s "+
		"--listen-peer-urls http://%s", addrs[0], addrs[1])
	for _, failing := range []string{
		"restore " + truncated, "snapshot restore " + truncated, "restore " + filepath.Join(empty, "missing"), "restore --from " + empty,
		"restore --bump-revision=-1 " + good,
	} {
		dir := filepath.Join(t.TempDir(), "data")
		expect := func(line string, ok bool, text string) {
			t.Helper()
			code, _, stderr := runMuster(nil, append(strings.Fields(line), "--data-dir", dir)...)
			if ok != (code == cmdline.ExitOK) || !strings.Contains(stderr, text) {
				t.Fatalf("after %q: muster %s: exit %d: %s", failing, line, code, stderr)
			}
		}
		expect(failing+" --name n1", false, "")
		expect(serve, false, "repeat the restore")
		expect(etcd, false, "repeat the restore")
		expect("restore --name n1 "+good, true, "")
		expect(failing+" --name n1", false, "")
		expect(serve, true, "")
		if _, err := os.Stat(filepath.Join(dir, "assembling")); err == nil {
			t.Errorf("%q has marked the directory of a member", failing)
		}
	}
}

// The operator may put the snapshot into the data directory, under a name that a node uses too.
func TestRepeatedRestoreDeletesNoOtherFiles(t *testing.T) {
	dir := t.TempDir()
	source := filepath.Join(dir, "snapshot", "saved.db")
	restore := []string{"restore", source, "--name", "n1", "--data-dir", dir}
	if code, _, _ := runMuster(nil, restore...); code == cmdline.ExitOK {
		t.Fatal("a missing file was restored")
	}
	content, err := os.ReadFile(releasedFiles + "cfc75f0/store.snapshot")
	if err = errors.Join(err, os.Mkdir(filepath.Dir(source), 0o700), os.WriteFile(source, content, 0o600)); err != nil {
		t.Fatal(err)
	}
	_, _, stderr := runMuster(nil, restore...)
	if _, err := os.Stat(source); err != nil || !strings.Contains(stderr, `"snapshot"`) {
		t.Errorf("the source has the error %v after a restore that printed %q", err, stderr)
	}
}
