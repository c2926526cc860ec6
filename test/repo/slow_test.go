package repo_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestSlowTestsAreListed: a test that calls depth.Slow runs in CI only if the Makefile lists it.
func TestSlowTestsAreListed(t *testing.T) {
	t.Chdir(root)
	makefile, err := os.ReadFile("Makefile")
	if err != nil {
		t.Fatal(err)
	}
	list := func(name string) []string {
		_, rest, _ := strings.Cut(strings.ReplaceAll(string(makefile), "\\\n", " "), "\n"+name+" := ")
		line, _, _ := strings.Cut(rest, "\n")
		return strings.Fields(line)
	}
	slow, repeats := regexp.MustCompile("^Test("+strings.Join(list("SLOW"), "")+")"), list("SLOW_REPEATS")
	files, err := filepath.Glob("test/*/*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range f.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok || !calls(fn, "depth.Slow") {
				continue
			}
			name, isTest := strings.CutPrefix(fn.Name.Name, "Test")
			if isTest && !slow.MatchString(fn.Name.Name) && !slices.Contains(repeats, name) {
				t.Errorf("%s: %s calls depth.Slow: add it to SLOW in the Makefile", file, fn.Name)
			}
		}
	}
}
