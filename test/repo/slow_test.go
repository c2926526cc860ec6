package repo_test

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestMakeSlowFindsAllSlowTests: `make slow` runs the tests whose own functions ask whether the run is quick. If a
// helper asked, CI would never run the work that it skips.
func TestMakeSlowFindsAllSlowTests(t *testing.T) {
	t.Chdir(root)
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains([]string{".git", "bin", "node_modules", "testdata"}, d.Name()) && d.IsDir():
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go"):
			return nil
		}
		src, err := os.ReadFile(name)
		if err != nil || !bytes.Contains(src, []byte("testkit/depth")) {
			return err
		}
		files := token.NewFileSet()
		f, err := parser.ParseFile(files, name, src, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range f.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			isTest := ok && strings.HasPrefix(fn.Name.Name, "Test") && fn.Name.Name != "TestMain"
			if !isTest && calls(decl, "depth.Slow", "depth.Quick", "depth.Seeds") {
				t.Errorf("%s: only a test's own function may call depth.Slow, Quick or Seeds", files.Position(decl.Pos()))
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
