package repo_test

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestReleaseIsTestedBeforeItIsPublished(t *testing.T) {
	type step struct{ If, Run string }
	var workflow struct {
		Jobs map[string]struct {
			If, Needs string
			Steps     []step
		}
	}
	b, err := os.ReadFile(root + "/.github/workflows/release.yaml")
	if err == nil {
		err = yaml.Unmarshal(b, &workflow)
	}
	if err != nil {
		t.Fatal(err)
	}
	publishes := false
	for name, job := range workflow.Jobs {
		if !slices.ContainsFunc(job.Steps, func(s step) bool { return strings.Contains(s.Run, "make publish") }) {
			continue
		}
		publishes = true
		if job.If != "" || !slices.Contains(workflow.Jobs[job.Needs].Steps, step{Run: "make check-deep"}) {
			t.Errorf("the job %s publishes without waiting for make check-deep", name)
		}
	}
	if !publishes {
		t.Error("no job publishes")
	}
}

// matches returns the first group of each match of pattern in a file of the repository.
func matches(t *testing.T, file, pattern string) (groups []string) {
	t.Helper()
	b, err := os.ReadFile(root + "/" + file)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(b, -1) {
		groups = append(groups, string(m[1]))
	}
	if len(groups) == 0 {
		t.Fatalf("nothing in %s matches %s", file, pattern)
	}
	return groups
}

// .ci/run names the parts of `make check` and `make check-deploy` itself, to overlap and time them.
func TestCIRunsEveryKindOfCheck(t *testing.T) {
	steps := matches(t, ".ci/run", `(?m)^\s*step (?:nice )?(?:make |go |[.]ci/)([a-z-]+)`)
	parts := matches(t, "Makefile", `(?m)\$\(MAKE\) --no-print-directory ([a-z-]+)$`)
	parts = append(parts, strings.Fields(matches(t, "Makefile", `(?m)^check-deploy:([^#]*)`)[0])...)
	for _, part := range parts {
		if part != "build" && !slices.Contains(steps, part) { // the tests build the program
			t.Errorf(".ci/run does not run make %s", part)
		}
	}
}

func TestCIInstallsThePinnedLinter(t *testing.T) {
	installed := matches(t, ".ci/install", `golangci-lint=([0-9.]+)`)[0]
	pinned := matches(t, "tools/go.mod", `golangci-lint/v2 v([0-9.]+)`)[0]
	if installed != pinned {
		t.Errorf(".ci/install has version %s of the linter, and tools/go.mod has %s", installed, pinned)
	}
}

// When a package is removed, rpm leaves behind the folders that the package doesn't list.
func TestRPMOwnsTheFoldersOfTheManual(t *testing.T) {
	owned := matches(t, ".goreleaser.yaml", `dst: /usr/share/doc/muster(\S*), type: dir`)
	err := fs.WalkDir(os.DirFS(root), "docs", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && !slices.Contains(owned, strings.TrimPrefix(name, "docs")) {
			t.Errorf(".goreleaser.yaml does not list the folder %s", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
