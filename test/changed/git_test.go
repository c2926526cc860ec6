package main

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// newRepository changes to a new repository, on a branch that starts at main.
func newRepository(t *testing.T) {
	for name := range strings.FieldsSeq(must(gitLine(".", "rev-parse", "--local-env-vars"))) {
		t.Setenv(name, "") // a git hook may have set it
		os.Unsetenv(name)
	}
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Setenv("GIT_CONFIG_NOSYSTEM", "1")
	t.Chdir(t.TempDir())
	shell(t, `git init -b main; git config user.name test; git config user.email test@localhost
		mkdir sub; for f in sub/same staged unstaged deleted.go old; do echo $f >$f; done; echo ignored >.gitignore
		git add .; git commit -m first; git switch -c topic`)
}

func shell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// wantOutput runs the program, and looks for want in its output and its error.
func wantOutput(t *testing.T, o options, want string) {
	t.Helper()
	var out strings.Builder
	o.dryRun = true
	if err := run(&out, o); err != nil {
		out.WriteString("error: " + err.Error())
	}
	if !strings.Contains(out.String(), want) {
		t.Errorf("%+v: got %q, want %q in it", o, &out, want)
	}
}

func TestEveryKindOfChangeIsFound(t *testing.T) {
	newRepository(t)
	wantOutput(t, options{}, "No file has changed")
	const odd = "-a \"b\"\n世"
	shell(t, `git switch main; touch later; git add .; git commit -m later; git switch topic
		touch committed; git mv old new; git add .; git commit -m second
		echo >staged; git add staged; echo staged >staged
		echo >unstaged; rm deleted.go; touch ignored sub/empty.go './`+odd+`'`)
	want := []string{odd, "committed", "deleted.go", "new", "old", "staged", "sub/empty.go", "unstaged"}
	if got := must(changedFiles(".", "")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := must(changedFiles(".", "HEAD")); slices.Contains(got, "committed") {
		t.Errorf("changes since HEAD: %q", got)
	}
	wantOutput(t, options{}, "which no package or rule covers")
}

func TestMissingBaseIsExplained(t *testing.T) {
	newRepository(t)
	shell(t, "git branch -D main")
	wantOutput(t, options{}, "error: no merge base with main")
	shell(t, "git update-ref refs/remotes/origin/main HEAD")
	wantOutput(t, options{}, "No file has changed")
	shell(t, "git checkout --orphan unrelated; git commit -m unrelated")
	wantOutput(t, options{base: "topic"}, "error: no merge base with topic")
}

func TestArgumentsAreRelativeToTheWorkingDirectory(t *testing.T) {
	newRepository(t)
	shell(t, "git rm old")
	t.Chdir("sub")
	wantOutput(t, options{args: []string{"same"}}, "make check\n\tfor sub/same")
	wantOutput(t, options{args: []string{"."}}, "for sub/same")
	wantOutput(t, options{args: []string{"../old"}}, "for old")
	wantOutput(t, options{args: []string{"mistyped"}}, "error: ")
	wantOutput(t, options{args: []string{"same"}, base: "main"}, "error: give either")
}

func TestInstallIsNeededOnlyForSomeFiles(t *testing.T) {
	newRepository(t)
	shell(t, "touch README.md")
	wantOutput(t, options{needsInstall: true}, "false\n")
	shell(t, "touch .goreleaser.yaml")
	wantOutput(t, options{needsInstall: true}, "true\n")
}
