package repo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// pebbleInternals matches source code that uses Pebble's internals, or works around one of its versions.
var pebbleInternals = regexp.MustCompile(`pebble/v2/(sstable|record|objstorage|vfs/atomicfs)|Pebble \d\.\d|"pebble-|` +
	`\.Experimental\.|pebble\.Internal|"MANIFEST-|"marker\.`)

// Whoever raises Pebble's version goes through this list. TestLinks and TestNamedTestsExist check its rows.
func TestListOfAssumptionsAboutPebbleIsComplete(t *testing.T) {
	t.Chdir(root)
	page := filepath.Join("docs", "internals", "pebble.md")
	list := pages(t)[page]
	for _, p := range parseTree(t) {
		for _, f := range p.files {
			name := filepath.ToSlash(p.fset.File(f.Pos()).Name())
			if strings.HasSuffix(name, "_test.go") || strings.Contains(name, "/testkit/") {
				continue
			}
			source, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			if use := pebbleInternals.Find(source); use != nil && !strings.Contains(list, "(../../"+name+")") {
				t.Errorf("%s contains %q, but no row of %s links to it", name, use, page)
			}
		}
	}
}
