package released

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

var makeReleased = flag.Bool("make-released", false, "write the listings of the last release")

// TestMakeReleased writes, from the sources of the last release, what it exports
// to other Go programs and what the users of its command can name. It is skipped
// without the flag -make-released.
func TestMakeReleased(t *testing.T) {
	if !*makeReleased {
		t.Skip("only with -make-released")
	}
	source := t.TempDir()
	testproc.LastRelease.Files(t, source)
	if err := os.WriteFile(listingFile(testproc.LastRelease), listAPI(publicPackages(t, source)), 0o644); err != nil {
		t.Fatal(err)
	}
	adapter := listAPI(publicPackages(t, filepath.Join(source, "hashicorp")))
	writeText(t, adapterListingFile(testproc.LastRelease), string(adapter))
	makeInterface(t, source)
}

// makeInterface lets the release's own released_test.go list the names.
func makeInterface(t *testing.T, source string) {
	t.Helper()
	out, err := filepath.Abs(filepath.Join("../../server/cli/testdata/released", string(testproc.LastRelease)+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "./"+commandsDir(source), "-run", "TestReleasedInterface", "-list-interface", out)
	cmd.Dir = source
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, said)
	}
}
