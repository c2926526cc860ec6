package repo_test

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// pages returns the text of the documentation, by file name.
func pages(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "bench/*.md"} {
		names, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			b, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			pages[name] = string(b)
		}
	}
	for _, must := range []string{"README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "CHANGELOG.md", "bench/README.md"} {
		if pages[must] == "" {
			t.Fatalf("%s is missing", must)
		}
	}
	return pages
}

var (
	link    = regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]*))?\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
)

// anchors returns the names by which links refer to the headings of a page.
func anchors(page string) []string {
	var names []string
	for _, h := range heading.FindAllStringSubmatch(page, -1) {
		name := regexp.MustCompile(`[^a-z0-9 _-]`).ReplaceAllString(strings.ToLower(h[1]), "")
		names = append(names, strings.ReplaceAll(name, " ", "-"))
	}
	return names
}

// TestLinks: links to files of this repository, and to headings of its pages, have
// a target.
func TestLinks(t *testing.T) {
	t.Chdir(root)
	for name, text := range pages(t) {
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") || strings.HasPrefix(m[1], "mailto:") {
				continue
			}
			target := name
			if m[1] != "" {
				target = filepath.Join(filepath.Dir(name), m[1])
			}
			b, err := os.ReadFile(target)
			if info, statErr := os.Stat(target); statErr != nil || err != nil && !info.IsDir() {
				t.Errorf("%s links to %s, which does not exist", name, m[1])
			} else if m[2] != "" && !slices.Contains(anchors(string(b)), m[2]) {
				t.Errorf("%s links to %s#%s, and the page has no such heading", name, m[1], m[2])
			}
		}
	}
}

// TestTargets: every make target that the documentation names exists.
func TestTargets(t *testing.T) {
	t.Chdir(root)
	named := regexp.MustCompile("(?m)(?:`|^)make ([a-z-]+)")
	own, err := os.ReadFile("Makefile")
	bench, benchErr := os.ReadFile("bench/Makefile")
	if err := errors.Join(err, benchErr); err != nil {
		t.Fatal(err)
	}
	for name, text := range pages(t) {
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(string(own)+string(bench), "\n"+m[1]+":") {
				t.Errorf("%s names `make %s`, which does not exist", name, m[1])
			}
		}
	}
}

// TestArchitectureNamesFolders: ARCHITECTURE.md names each folder that TestImports knows.
func TestArchitectureNamesFolders(t *testing.T) {
	t.Chdir(root)
	page := pages(t)["ARCHITECTURE.md"]
	for folder := range allowed {
		if folder != "." && !strings.Contains(page, "`"+folder+"`") {
			t.Errorf("ARCHITECTURE.md does not name %s", folder)
		}
	}
}
