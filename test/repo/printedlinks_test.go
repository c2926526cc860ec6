package repo_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// follow returns the page to which a reference such as docs/reference/why.md#joining leads, and reports whether both
// the page and the heading exist.
func follow(pages map[string]string, reference string) (string, bool) {
	name, anchor, _ := strings.Cut(reference, "#")
	page, ok := pages[filepath.FromSlash(name)]
	return page, ok && (anchor == "" || slices.Contains(anchors(page), anchor))
}

// A released program can't be corrected, so the pages that it names must keep their topics, or point to them.
func TestLinksOfReleasesLeadToTheirTopics(t *testing.T) {
	list, err := os.ReadFile("testdata/released-links.txt")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(root)
	all := pages(t)
	normal := func(s string) string { return strings.ToLower(strings.Join(strings.Fields(s), " ")) }
	for line := range strings.Lines(string(list)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		reference, topic, _ := strings.Cut(line, " ")
		page, ok := follow(all, reference)
		if !ok {
			t.Errorf("a release names %s, which does not exist", reference)
		} else if !strings.Contains(normal(page), normal(topic)) {
			t.Errorf("a release names %s for %q: keep these words there, with a link", reference, normal(topic))
		}
	}
}

// Help texts, comments, alerts, the dashboard, the packages and the chart name pages by their paths.
func TestPagesThatTheSourceNamesExist(t *testing.T) {
	t.Chdir(root)
	all := pages(t)
	reference := regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`)
	notSource := []string{".git", "bin", "dist", "node_modules"}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains(notSource, d.Name()):
			return fs.SkipDir
		case !d.Type().IsRegular() || filepath.Ext(path) == ".md":
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil || slices.Contains(text, 0) { // a zero byte marks a binary file
			return err
		}
		for _, r := range reference.FindAllString(string(text), -1) {
			if _, ok := follow(all, r); !ok {
				t.Errorf("%s names %s, which does not exist", path, r)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
