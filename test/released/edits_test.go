package released

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// edit replaces a text in the source of some releases. The package comment describes how edits are written.
type edit struct {
	files    string // a pattern for filepath.Glob
	releases []string
	from, to []string // lines
}

// commandsDir returns the directory that has the commands and their tests, relative to the source of a release.
func commandsDir(source string) string {
	if _, err := os.Stat(filepath.Join(source, "server/cli")); err != nil {
		return "cmd/muster" // up to 0.3.0
	}
	return "server/cli"
}

// editedSource returns a directory with the source of a release, whose tests run today's program.
func editedSource(t *testing.T, release testproc.Release) string {
	t.Helper()
	source := t.TempDir()
	release.Files(t, source)
	program, commands := readText(t, "testdata/commands/program.go"), commandsDir(source)
	if commands != "cmd/muster" {
		program = strings.Replace(program, "package main", "package "+filepath.Base(commands), 1)
	}
	writeText(t, filepath.Join(source, commands, "program.go"), program)
	for _, name := range []string{"harness.txt", "wording.txt", "behaviour.txt"} {
		for _, e := range readEdits(t, name) {
			if slices.Contains(e.releases, string(release)) {
				e.apply(t, source)
			}
		}
	}
	if t.Failed() {
		t.FailNow() // without all edits, a test might reach an address that isn't its own
	}
	return source
}

// apply replaces every occurrence of the edit's text. It fails the test if there is none.
func (e edit) apply(t *testing.T, source string) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(source, e.files))
	if err != nil {
		t.Fatal(err)
	}
	from, to := strings.Join(e.from, "\n"), strings.Join(e.to, "\n")
	found := false
	for _, path := range paths {
		if text := readText(t, path); strings.Contains(text, from) {
			writeText(t, path, strings.ReplaceAll(text, from, to))
			found = true
		}
	}
	if !found {
		t.Errorf("%s does not contain %q", e.files, from)
	}
}

// readEdits returns the edits of a file in testdata/commands.
func readEdits(t *testing.T, name string) []edit {
	t.Helper()
	var edits []edit
	var scope edit
	previous := ""
	for _, line := range readLines(t, name) {
		mark, text, _ := strings.Cut(line, " ")
		words, last := strings.Fields(text), len(edits)-1
		switch {
		case mark == "@" && len(words) > 1:
			scope = edit{files: words[0], releases: words[1:]}
		case mark == "-" && previous == "-":
			edits[last].from = append(edits[last].from, text)
		case mark == "-" && previous != "":
			edits = append(edits, edit{files: scope.files, releases: scope.releases, from: []string{text}})
		case mark == "+" && (previous == "-" || previous == "+"):
			edits[last].to = append(edits[last].to, text)
		default:
			t.Fatalf("%s: unexpected line %q", name, line)
		}
		previous = mark
	}
	return edits
}

// readLines returns the lines of a file in testdata/commands, without comments and empty lines.
func readLines(t *testing.T, name string) []string {
	t.Helper()
	lines := strings.Split(readText(t, filepath.Join("testdata/commands", name)), "\n")
	return slices.DeleteFunc(lines, func(line string) bool { return line == "" || line[0] == '#' })
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeText(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
