package repo_test

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

func TestIndexListsEveryPage(t *testing.T) {
	t.Chdir(root)
	all := pages(t)
	index := filepath.Join("docs", "README.md")
	listed := map[string]bool{index: true}
	for _, m := range link.FindAllStringSubmatch(all[index], -1) {
		listed[filepath.Join("docs", m[1])] = true
	}
	for name := range all {
		if within(filepath.ToSlash(name), "docs") && !listed[name] {
			t.Errorf("%s does not list %s", index, name)
		}
	}
}

// When a package is removed, rpm leaves behind the folders that the package doesn't list.
func TestRPMOwnsTheFoldersOfTheManual(t *testing.T) {
	t.Chdir(root)
	config, err := os.ReadFile(".goreleaser.yaml")
	if err != nil {
		t.Fatal(err)
	}
	err = fs.WalkDir(os.DirFS("docs"), ".", func(name string, d fs.DirEntry, err error) error {
		entry := "dst: " + path.Join("/usr/share/doc/muster", name) + ", type: dir"
		if err == nil && d.IsDir() && !strings.Contains(string(config), entry) {
			t.Errorf(".goreleaser.yaml lacks %q", entry)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
