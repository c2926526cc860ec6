package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/mustertest"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// force-new changes nothing without a confirmation.
func TestRecover(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "n1")
	cfg := muster.Config{Name: "n1", DataDir: dir, Cluster: "c", PeerListen: "127.0.0.1:0", Single: true}
	node, err := muster.Start(t.Context(), cfg, new(mustertest.Journal))
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Ready(t.Context()); err != nil {
		t.Fatal(err)
	}
	try := func(want cmdline.ExitCode, says string, args ...string) string {
		t.Helper()
		code, out, errs := runMuster(nil, append([]string{"recover"}, args...)...)
		if code != want || !strings.Contains(out+errs, says) {
			t.Errorf("recover %v: code %d, want %d and %q\n%s%s", args, code, want, says, out, errs)
		}
		return out
	}
	try(cmdline.ExitData, "in use", "inspect", "--data-dir", dir)
	try(cmdline.ExitData, "in use", "force-new", "--data-dir", dir, "--yes")
	if err := node.Close(); err != nil {
		t.Fatal(err)
	}
	try(cmdline.ExitUsage, "--data-dir", "inspect")
	try(cmdline.ExitUsage, "table or json", "inspect", "--data-dir", dir, "-o", "xml")
	try(cmdline.ExitFailed, "no such file", "inspect", "--data-dir", dir+"2")
	try(cmdline.ExitData, "not a muster", "inspect", "--data-dir", t.TempDir())
	try(cmdline.ExitOK, "generation 0, last term", "inspect", "--data-dir", dir)
	try(cmdline.ExitUsage, "nothing was changed", "force-new", "--data-dir", dir)
	try(cmdline.ExitData, `"c", not "d"`, "force-new", "--data-dir", dir, "--cluster", "d")
	var r muster.Inspection
	if err := json.Unmarshal([]byte(try(cmdline.ExitOK, `"generation": 0`, "inspect", "--data-dir", dir, "-o", "json")), &r); err != nil || r.Name != "n1" || r.Cluster != "c" || len(r.Members) != 1 {
		t.Errorf("%+v, %v", r, err)
	}
	try(cmdline.ExitOK, "Next:", "force-new", "--data-dir", dir, "--cluster", "c")
	try(cmdline.ExitOK, "was re-formed earlier", "force-new", "--data-dir", dir, "--yes")
	try(cmdline.ExitOK, "generation 1", "inspect", "--data-dir", dir)
	if code, out, _ := runMuster(nil, "recover", "--help"); code != cmdline.ExitOK || !strings.Contains(out, "force-new") {
		t.Errorf("help: code %d\n%s", code, out)
	}
}

// After force-new, the operator would give up the members that may have an intact copy.
func TestForceNewRefusesAMemberThatCannotStart(t *testing.T) {
	dir, command := filepath.Join(t.TempDir(), "n1"), []byte("a command that only the log has")
	cfg := muster.Config{Name: "n1", DataDir: dir, PeerListen: "127.0.0.1:0", Single: true}
	node, err := muster.Start(t.Context(), cfg, new(mustertest.Journal))
	if err != nil {
		t.Fatal(err)
	}
	err = node.Ready(t.Context())
	for _, cmd := range [][]byte{command, {1}, {2}} {
		_, proposeErr := node.Propose(t.Context(), cmd)
		err = errors.Join(err, proposeErr)
	}
	segment := filepath.Join(dir, "log", "00000001.log")
	err = errors.Join(err, node.Close(), os.RemoveAll(filepath.Join(dir, "machine")))
	b, readErr := os.ReadFile(segment)
	damaged := bytes.Replace(b, command, bytes.ToUpper(command), 1)
	if err := errors.Join(err, readErr, os.WriteFile(segment, damaged, 0o600)); err != nil {
		t.Fatal(err)
	}
	if code, _, errs := runMuster(nil, "recover", "force-new", "--data-dir", dir, "--yes"); code != cmdline.ExitData {
		t.Errorf("force-new: code %d\n%s", code, errs)
	}
	_, out, _ := runMuster(nil, "recover", "inspect", "--data-dir", dir)
	if !strings.Contains(out, "generation 0") || !strings.Contains(out, "muster.OpenRemains") || strings.Contains(out, "force-new") {
		t.Errorf("inspect:\n%s", out)
	}
	t.Log(out)
}
