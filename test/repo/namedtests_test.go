package repo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestNamedTestsExist: the tests, transcripts and mutants that a page of docs/
// refers to exist.
func TestNamedTestsExist(t *testing.T) {
	t.Chdir(root)
	tests := map[string]bool{}
	err := filepath.WalkDir(".", func(path string, d os.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range regexp.MustCompile(`(?m)^func (Test\w+)\(`).FindAllSubmatch(b, -1) {
			tests[string(m[1])] = true
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for page, text := range pages(t) {
		if !within(filepath.ToSlash(page), "docs") {
			continue
		}
		for _, m := range regexp.MustCompile("`(Test[A-Z]\\w+|[a-z_-]+\\.(?:txt|mutant))`").FindAllStringSubmatch(text, -1) {
			if name := m[1]; !tests[name] && !exists("test/mutants/testdata/"+name) && !exists("internal/core/formation/testdata/"+name) && !exists("internal/core/membership/testdata/"+name) {
				t.Errorf("%s names %s, which does not exist", page, name)
			}
		}
	}
}

func exists(path string) bool {
	_, err := os.Stat(filepath.FromSlash(path))
	return err == nil
}
