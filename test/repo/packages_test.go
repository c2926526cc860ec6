// Package repo_test holds rules that the whole repository keeps: which package
// imports which, what the documentation names exists, and which packages are
// deterministic.
package repo_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
)

const modulePath = "github.com/musterhq/muster"

// root is the root of the module, where each test runs. A change of directory
// before the tests begin, in TestMain, would hide from the go command which files
// they read, and it would repeat cached results.
const root = "../.."

// pkg is one package of the module, without its tests.
type pkg struct {
	path    string // relative to the module, with slashes; "." is the root
	files   []*ast.File
	imports []imported
	fset    *token.FileSet
}

type imported struct {
	path string
	at   token.Position
}

// parseTree returns every package of this module, sorted by path. All tests share the result, and must not change it.
func parseTree(t *testing.T) []*pkg {
	t.Helper()
	tree, err := parseTreeOnce()
	if err != nil {
		t.Fatal(err)
	}
	if len(tree) < 5 {
		t.Fatalf("found only %d packages", len(tree))
	}
	return tree
}

var parseTreeOnce = sync.OnceValues(func() (tree []*pkg, err error) {
	err = filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.IsDir() {
			return err
		}
		if base := d.Name(); name != "." && (base == "testdata" || base == "bin" || strings.HasPrefix(base, ".") || isModule(name)) {
			return fs.SkipDir
		}
		p, err := parsePackage(name)
		if p != nil {
			tree = append(tree, p)
		}
		return err
	})
	return tree, err
})

func isModule(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return err == nil
}

// parsePackage returns nil if dir has no Go files, or only tests.
func parsePackage(dir string) (*pkg, error) {
	names, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	p := &pkg{path: filepath.ToSlash(dir), fset: token.NewFileSet()}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(p.fset, name, nil, parser.ParseComments)
		if err != nil {
			return nil, err
		}
		if err := p.add(f); err != nil {
			return nil, err
		}
	}
	if len(p.files) == 0 {
		return nil, nil
	}
	return p, nil
}

func (p *pkg) add(f *ast.File) error {
	p.files = append(p.files, f)
	for _, i := range f.Imports {
		to, err := strconv.Unquote(i.Path.Value)
		if err != nil {
			return err
		}
		p.imports = append(p.imports, imported{path: to, at: p.fset.Position(i.Pos())})
	}
	return nil
}

// inModule returns an import path relative to this module, and whether it is one
// of its packages.
func inModule(importPath string) (string, bool) {
	if importPath == modulePath {
		return ".", true
	}
	below, ok := strings.CutPrefix(importPath, modulePath+"/")
	return path.Clean(below), ok
}
