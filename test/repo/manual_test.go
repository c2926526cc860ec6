package repo_test

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"
)

// The index may leave out a page that only points to the new place of its topic.
func TestIndexListsEveryPage(t *testing.T) {
	t.Chdir(root)
	all := pages(t)
	index := filepath.Join("docs", "README.md")
	listed := map[string]bool{index: true}
	for _, m := range link.FindAllStringSubmatch(all[index], -1) {
		listed[filepath.Join("docs", m[1])] = true
	}
	for name, text := range all {
		if within(filepath.ToSlash(name), "docs") && !listed[name] && !moved.MatchString(text) {
			t.Errorf("%s does not list %s", index, name)
		}
	}
}

// Pages are also read in terminals and in diffs.
func TestPagesAreWrapped(t *testing.T) {
	const (
		proseWidth = 100 // without the targets of links, which can't be broken
		maxWidth   = 300 // of any line, including tables and code
	)
	t.Chdir(root)
	linkTarget := regexp.MustCompile(`\]\([^)]*\)|\]: \S+$`)
	for name, text := range pages(t) {
		inCode := false
		for i, line := range strings.Split(text, "\n") {
			trimmed := strings.TrimSpace(line)
			if strings.HasPrefix(trimmed, "```") {
				inCode = !inCode
			}
			prose := !inCode && !strings.HasPrefix(trimmed, "|")
			if prose && utf8.RuneCountInString(linkTarget.ReplaceAllString(line, "")) > proseWidth {
				t.Errorf("%s:%d: wrap this line at %d columns", name, i+1, proseWidth)
			} else if utf8.RuneCountInString(line) > maxWidth {
				t.Errorf("%s:%d: the line has more than %d columns", name, i+1, maxWidth)
			}
		}
	}
}
