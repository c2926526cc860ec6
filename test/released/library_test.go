package released

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// libraryFolders are the folders of the library's public packages, besides the root.
const libraryFolders = "admin cluster discovery event examples hashicorp metrics mustertest pki sharedport statemachine typed"

// skippedLibraryTests are the tests of the last release whose failure says nothing about compatibility.
var skippedLibraryTests = []string{
	// It compares Config with a list in the test, and so fails for every new field.
	"TestEveryFieldIsConsidered",
	// It compares cluster.PolicyKeys with a list in the test, and so fails for every new setting.
	"TestPolicySettings",
	// It reads the source of today's example.
	"TestAtMost25LinesOfGlue",
	// It expects an error for every container without Hash or Equal, which correct programs of 0.4.0 have too.
	"TestListThatGobOmitsPreventsTheSnapshot",
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Example|Fuzz)\w*)\(`)

// TestReleasedLibrary runs the last release's tests of the library against today's packages. Test files that haven't
// changed run with today's tests anyway. So it runs only the tests of files that were changed or deleted since, and at
// full depth all tests of the packages with such files.
func TestReleasedLibrary(t *testing.T) {
	depth.Slow(t)
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	source := t.TempDir()
	testproc.LastRelease.Files(t, source, append(strings.Fields(libraryFolders), ":(glob)*_test.go")...)
	err = fs.WalkDir(os.DirFS(source), ".", func(path string, d fs.DirEntry, err error) error {
		released, today := filepath.Join(source, path), filepath.Join(root, path)
		switch {
		case err != nil:
			return err
		case d.Name() == "internal":
			return fs.SkipDir
		case strings.Contains(path, "testdata"):
			if !d.IsDir() && !unchanged(t, released, today) {
				t.Errorf("%s has changed, but the release's tests read it; add a new file instead", path)
			}
		case d.IsDir():
			t.Run(path, func(t *testing.T) { runLibraryTests(t, released, today) })
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// runLibraryTests tests the package in the directory today with the test files in the directory released.
func runLibraryTests(t *testing.T, released, today string) {
	replace := map[string]string{}
	for _, name := range testFiles(today) {
		replace[filepath.Join(today, name)] = ""
	}
	var tests []string
	changed := false
	for _, name := range testFiles(released) {
		before, now := filepath.Join(released, name), filepath.Join(today, name)
		replace[now] = before
		differs := !unchanged(t, before, now)
		changed = changed || differs
		if differs || depth.Full() {
			for _, match := range testFunction.FindAllStringSubmatch(readText(t, before), -1) {
				tests = append(tests, match[1])
			}
		}
	}
	if !changed {
		t.Skip("today's package has all test files of the release")
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "-v", "-vet=off", "-overlay", writeOverlay(t, replace),
		"-run", anyOf(tests), "-skip", anyOf(skippedLibraryTests))
	cmd.Dir = today
	cmd.Env = append(cmd.Environ(), depth.Variable+"=") // today's tests try the further seeds
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("today's package fails the release's tests: %v\n%s", err, out)
	}
	t.Logf("%d tests passed", len(passedTest.FindAll(out, -1)))
}

// anyOf returns a pattern for the flags -run and -skip that matches the given tests.
func anyOf(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }

func testFiles(dir string) []string {
	pattern := "*_test.go"
	if filepath.Base(filepath.Dir(dir)) == "examples" {
		pattern = "*.go" // an example may change, so the release's tests run with the release's program
	}
	names, _ := fs.Glob(os.DirFS(dir), pattern) // the pattern is valid
	return names
}

// withoutMarks removes the lines with which a test declares its cost. `make slow` runs such a test too.
var withoutMarks = strings.NewReplacer("\tdepth.Slow(t)\n", "", "\tdepth.NoRace(t)\n", "",
	"\t\"github.com/musterhq/muster/internal/testkit/depth\"\n", "")

// unchanged reports whether the file today exists, and equals the file released, apart from [withoutMarks].
func unchanged(t *testing.T, released, today string) bool {
	t.Helper()
	text, err := os.ReadFile(today)
	return err == nil && withoutMarks.Replace(string(text)) == withoutMarks.Replace(readText(t, released))
}
