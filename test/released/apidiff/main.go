// Command apidiff prints the incompatible changes between two listings of an API, one on each line.
//
//	apidiff OLD NEW
//
// A listing is a file of Go declarations. Its imports are resolved in the module of the working directory.
package main

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/exp/apidiff"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: apidiff OLD NEW")
	}
	listings, err := load(os.Args[1:])
	if err != nil {
		log.Fatal(err)
	}
	for _, change := range apidiff.Changes(listings[0], listings[1]).Changes {
		if !change.Compatible {
			fmt.Println(change.Message)
		}
	}
}

// load type-checks each file as a package of its own.
func load(names []string) ([]*types.Package, error) {
	fset := token.NewFileSet()
	var files []*ast.File
	var imports []string
	for _, name := range names {
		f, err := parser.ParseFile(fset, name, nil, 0)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
		for _, i := range f.Imports {
			imports = append(imports, strings.Trim(i.Path.Value, `"`))
		}
	}
	exports, err := compile(imports)
	if err != nil {
		return nil, err
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) }
	config := types.Config{IgnoreFuncBodies: true, Importer: importer.ForCompiler(fset, "gc", open)}
	packages := make([]*types.Package, len(files))
	for i, f := range files {
		if packages[i], err = config.Check("api", fset, []*ast.File{f}, nil); err != nil {
			return nil, err
		}
	}
	return packages, nil
}

// compile returns the file with the export data of each package, by import path.
func compile(paths []string) (map[string]string, error) {
	if len(paths) == 0 {
		return nil, nil
	}
	cmd := exec.Command("go", append([]string{"list", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, paths...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[path] = file
	}
	return exports, nil
}
