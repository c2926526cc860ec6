package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// This file tests what the library has stored since 0.4.0: format 2 of package typed, state hashes, saved logs, and
// the commands and snapshots of package hashicorp.

// buildProgram builds a program in releasedData with the module in the directory module, and returns its path.
// edits are pairs of an old and a new text, which adapt the source to an API that has changed.
func buildProgram(t *testing.T, module, name string, edits ...string) string {
	t.Helper()
	source, err := filepath.Abs(filepath.Join(releasedData, name, "main.go"))
	if err != nil {
		t.Fatal(err)
	}
	text := readFile(t, source) // so that a change there ends the cached result
	if len(edits) > 0 {
		source = filepath.Join(t.TempDir(), "main.go")
		if err := os.WriteFile(source, []byte(strings.NewReplacer(edits...).Replace(text)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	program := filepath.Join(t.TempDir(), name)
	if err := testproc.Build(t.Context(), module, program, source); err != nil {
		t.Fatal(err)
	}
	return program
}

// releasedSource returns a directory with the source of the last release.
func releasedSource(t *testing.T) string {
	t.Helper()
	source := t.TempDir()
	testproc.LastRelease.Files(t, source)
	return source
}

// runProgram runs a program once, and returns its standard output. The program must exit with 0.
func runProgram(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v: %v", filepath.Base(program), args, err)
	}
	return string(out)
}

// unpacked returns a new directory with the content of an archive of a release.
func unpacked(t *testing.T, release, archive string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "files")
	unpack(t, filepath.Join(release, archive), dir)
	return dir
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// A program with package typed reads the exact values, the error values, the report and the state hash that the
// same program has written with a released library. (See testdata/released/typedoutcomes.)
func TestReleasedTypedOutcomes(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	program := buildProgram(t, ".", "typedoutcomes")
	const archive, want = "typedoutcomes.tar.gz", `["snapshot" "log" "last"] ["" "" ""]` + "\n1 2 true\n"
	for _, release := range releasesWith(t, archive) {
		for _, mode := range []string{"read", "older"} {
			if got := runProgram(t, program, mode, unpacked(t, release, archive)); got != want {
				t.Errorf("%s: %s prints %q, want %q", release, mode, got, want)
			}
		}
		// If today's build ignored the release's hash, the mode read would succeed too.
		out, err := exec.CommandContext(t.Context(), program, "changed", unpacked(t, release, archive)).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "state-hashes") {
			t.Errorf("%s: a changed Apply is not noticed: %v: %s", release, err, out)
		}
	}
}

// makeTypedOutcomes writes what TestReleasedTypedOutcomes reads.
func makeTypedOutcomes(t *testing.T, out string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	runWithReleasedLibrary(t, "typedoutcomes", "write", dir)
	pack(t, dir, filepath.Join(out, "typedoutcomes.tar.gz"))
}

// A program with package typed reads the tagged fields and the other types that the same program has written with a
// released library. The release's hashes of these fields still hold, in the data directory and in a file of
// mustertest.Cluster.SaveLog. (See testdata/released/typedtags.)
func TestReleasedTypedTags(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	program := buildProgram(t, ".", "typedtags")
	const archive = "typedtags.tar.gz"
	const want = "log https://example.com/log 3s secret-log\n" +
		"snapshot https://example.com/snapshot 8s secret-snapshot\n" +
		"[snapshot log]\n"
	for _, release := range releasesWith(t, archive) {
		if got := runProgram(t, program, "read", unpacked(t, release, archive)); got != want {
			t.Errorf("%s: the state is\n%swant\n%s", release, got, want)
		}
		log := filepath.Join(release, "typedtags.json")
		runProgram(t, program, "replay", log)
		for mode, path := range map[string]string{"read": unpacked(t, release, archive), "replay": log} {
			out, err := exec.CommandContext(t.Context(), program, mode, path, "changed").CombinedOutput()
			if err == nil || !strings.Contains(string(out), "the hash of state.Jobs[].Password") {
				t.Errorf("%s: %s doesn't name the field that a changed Apply writes: %v: %s", release, mode, err, out)
			}
		}
	}
}

// makeTypedTags writes what TestReleasedTypedTags reads.
func makeTypedTags(t *testing.T, out string) {
	t.Helper()
	program, dir := buildProgram(t, releasedSource(t), "typedtags"), filepath.Join(t.TempDir(), "data")
	runProgram(t, program, "write", dir)
	pack(t, dir, filepath.Join(out, "typedtags.tar.gz"))
	runProgram(t, program, "save", filepath.Join(out, "typedtags.json"))
}

// buildReleasedFSM builds the program hashicorp with the adapter and the library of the last release.
func buildReleasedFSM(t *testing.T) string {
	t.Helper()
	return buildProgram(t, filepath.Join(releasedSource(t), "hashicorp"), "hashicorp")
}

// A raft.FSM gets the same commands, with their indexes, terms and times, from the data directory and the backup
// that a released adapter has written. The last release reads what today's adapter has added.
// (See testdata/released/hashicorp.)
func TestReleasedHashicorpFiles(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	adapter, _ := filepath.Glob("../../hashicorp/*.go")
	for _, file := range adapter {
		readFile(t, file) // so that a change there ends the cached result
	}
	program := buildProgram(t, "../../hashicorp", "hashicorp")
	var dir, continued string
	for _, release := range releasesWith(t, "hashicorp.tar.gz") {
		want := readFile(t, filepath.Join(release, "hashicorp.txt"))
		inBackup, _, _ := strings.Cut(want, "\n")
		got := runProgram(t, program, "restore", t.TempDir(), filepath.Join(release, "hashicorp.backup"))
		if got != inBackup+"\n" {
			t.Errorf("%s: the backup has %q, want %q", release, got, inBackup)
		}
		dir = unpacked(t, release, "hashicorp.tar.gz")
		continued = runProgram(t, program, "write", dir, filepath.Join(t.TempDir(), "backup"))
		if added, ok := strings.CutPrefix(continued, want); !ok || !strings.HasPrefix(added, "index 3,") {
			t.Errorf("%s: the FSM has got\n%swant\n%sand then index 3", release, continued, want)
		}
	}
	if got := runProgram(t, buildReleasedFSM(t), "read", dir); got != continued {
		t.Errorf("after the return to the last release, the FSM has got\n%swant\n%s", got, continued)
	}
}

// makeHashicorpFiles writes what TestReleasedHashicorpFiles reads.
func makeHashicorpFiles(t *testing.T, out string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	printed := runProgram(t, buildReleasedFSM(t), "write", dir, filepath.Join(out, "hashicorp.backup"))
	if err := os.WriteFile(filepath.Join(out, "hashicorp.txt"), []byte(printed), 0o644); err != nil {
		t.Fatal(err)
	}
	pack(t, dir, filepath.Join(out, "hashicorp.tar.gz"))
}
