package main

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// modulePath is the import path of the repository's root. The paths of the other modules follow their directories.
const modulePath = "github.com/musterhq/muster"

// A tree maps directories to Go packages, across all modules. Paths are relative to the repository root.
type tree map[string]*goPackage

type goPackage struct {
	module      string   // the directory of its go.mod
	imports     []string // directories
	testImports []string // directories, including those of the programs that the tests build
	embeds      []string // patterns
	tests       []string // names of the test functions and fuzz targets

	// readers records which tests may read which files. It maps each string literal that may be a path to the names of
	// the test functions that contain it. The name is "" for a literal outside a test function.
	readers map[string][]string
}

// readTree parses the Go files below root. Unlike `go list`, it downloads no modules, and sees all build tags.
func readTree(root string) (tree, error) {
	files, err := gitNames(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	if err != nil {
		return nil, err
	}
	t := tree{}
	for _, file := range files {
		if path.Ext(file) != ".go" || inTestdata(file) {
			continue
		}
		source, err := os.ReadFile(filepath.Join(root, file))
		if errors.Is(err, fs.ErrNotExist) {
			continue // deleted, but still in the index
		} else if err != nil {
			return nil, err
		}
		dir := path.Dir(file)
		if t[dir] == nil {
			module := dir
			for module != "." && !slices.Contains(files, module+"/go.mod") {
				module = path.Dir(module)
			}
			t[dir] = &goPackage{module: module, readers: map[string][]string{}}
		}
		t[dir].addFile(file, source)
	}
	return t, nil
}

var embedDirective = regexp.MustCompile(`\n//go:embed (.*)`)

func (p *goPackage) addFile(file string, source []byte) {
	dir := path.Dir(file)
	mode, imports := parser.ImportsOnly, &p.imports
	if isTest(file) {
		mode, imports = parser.SkipObjectResolution, &p.testImports
	}
	// After a syntax error, the result is partial. The package's tests will report the error.
	syntax, _ := parser.ParseFile(token.NewFileSet(), file, source, mode)
	for _, spec := range syntax.Imports {
		if rest, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`)+"/", modulePath+"/"); ok {
			*imports = append(*imports, path.Clean(rest))
		}
	}
	for _, m := range embedDirective.FindAllSubmatch(source, -1) {
		for pattern := range strings.FieldsSeq(string(m[1])) {
			p.embeds = append(p.embeds, path.Join(dir, strings.TrimPrefix(pattern, "all:")))
		}
	}
	if isTest(file) && dir != ownPackage { // this package's tests name many files, but don't read them
		for _, decl := range syntax.Decls {
			p.addTestDecl(dir, decl)
		}
	}
}

var testName = regexp.MustCompile(`^(Test|Fuzz)`)

// addTestDecl records which files a declaration in a test file may read. It treats each string literal as a path
// relative to dir or to the repository root.
func (p *goPackage) addTestDecl(dir string, decl ast.Decl) {
	var test string
	if f, ok := decl.(*ast.FuncDecl); ok && testName.MatchString(f.Name.Name) && f.Name.Name != "TestMain" {
		test = f.Name.Name
		p.tests = append(p.tests, test)
	}
	for node := range ast.Preorder(decl) {
		literal, ok := node.(*ast.BasicLit)
		if !ok || literal.Kind != token.STRING {
			continue
		}
		text, _ := strconv.Unquote(literal.Value) // empty after a syntax error
		for _, name := range []string{path.Join(dir, text), path.Join(".", strings.TrimPrefix(text, modulePath))} {
			p.readers[name] = append(p.readers[name], test)
			if p.module == "." && path.Dir(name) == "cmd" {
				p.testImports = append(p.testImports, name)
			}
		}
	}
}

// readersOf returns the package's tests that name file, or a directory of test data that contains it.
func (p *goPackage) readersOf(file string) []string {
	tests := slices.Clone(p.readers[file])
	for dir := path.Dir(file); inTestdata(dir); dir = path.Dir(dir) {
		tests = append(tests, p.readers[dir]...)
	}
	slices.Sort(tests)
	return slices.Compact(tests)
}

// owner returns the directory of the package that owns a source, testdata or embedded file, or "" if none does.
func (t tree) owner(file string) string {
	for dir := file; dir != "."; {
		dir = path.Dir(dir)
		p := t[dir]
		if p == nil {
			continue
		}
		if dir == path.Dir(file) && isSource(file) || match(path.Join(dir, "testdata"), file) ||
			matchAny(strings.Join(p.embeds, " "), file) {
			return dir
		}
	}
	return ""
}

// importers returns the packages whose code or tests depend on the package in dir, directly or not.
func (t tree) importers(dir string) []string {
	affected := map[string]bool{dir: true}
	isAffected := func(d string) bool { return affected[d] }
	for before := 0; before < len(affected); {
		before = len(affected)
		for d, p := range t {
			if slices.ContainsFunc(p.imports, isAffected) {
				affected[d] = true
			}
		}
	}
	var dirs []string
	for d, p := range t {
		if d != dir && (affected[d] || slices.ContainsFunc(p.testImports, isAffected)) {
			dirs = append(dirs, d)
		}
	}
	return dirs
}

func inTestdata(file string) bool { return strings.Contains("/"+file, "/testdata/") }
func isTest(file string) bool     { return strings.HasSuffix(file, "_test.go") || inTestdata(file) }
func isSource(file string) bool   { return path.Ext(file) == ".go" || path.Ext(file) == ".s" }

// match reports whether a pattern of [path.Match] matches file, or a directory that contains file.
// A pattern that begins with **/ matches at any depth.
func match(pattern, file string) bool {
	pattern, anyDepth := strings.CutPrefix(pattern, "**/")
	for ; file != "."; file = path.Dir(file) {
		name := file
		if anyDepth {
			name = path.Base(file)
		}
		if ok, _ := path.Match(pattern, name); ok { // a malformed pattern matches nothing
			return true
		}
	}
	return false
}

// matchAny reports whether one of the patterns, which are separated by spaces, matches file.
func matchAny(patterns, file string) bool {
	return slices.ContainsFunc(strings.Fields(patterns), func(p string) bool { return match(p, file) })
}
