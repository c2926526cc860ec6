package repo_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The headings of the overviews in the comments on package muster, Config and Node.
const (
	startHere    = "Start here"
	specialNeeds = "For special needs"
	forServers   = "For servers and tools"
)

// TestOverviewListsEveryName: go doc sorts names by the alphabet, so only the overviews tell a newcomer which matter.
func TestOverviewListsEveryName(t *testing.T) {
	overview, comments := rootComments(t)
	// The signatures of the listed functions lead to these types and constants.
	implied := strings.Fields("BackupInfo Restoration Inspection Report Reformation ForceNewOptions RecoverOptions " +
		"Remains StateNew StateExisting")

	if first := listedUnder(overview, startHere); len(first) != 20 {
		t.Errorf("the package comment promises twenty names, and lists %d: %s", len(first), first)
	}
	headings := map[string]string{}
	for _, text := range []string{overview, comments["Config"], comments["Node"]} {
		for _, heading := range []string{startHere, specialNeeds, forServers} {
			for _, name := range listedUnder(text, heading) {
				if _, ok := comments[name]; !ok {
					t.Errorf("%q lists %s, which doesn't exist", heading, name)
				}
				if other := headings[name]; other != "" && other != heading {
					t.Errorf("%s is listed under %q and %q", name, other, heading)
				}
				headings[name] = heading
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(comments)) {
		owner, _, isMember := strings.Cut(name, ".")
		switch heading := headings[name]; {
		case strings.Contains(comments[name], "\nDeprecated: "):
			if heading != "" {
				t.Errorf("%q lists %s, which is deprecated", heading, name)
			}
		case isMember && !slices.Contains(listedUnder(comments[owner], heading), name):
			t.Errorf("list %s in the comment on %s", name, owner)
		case isMember && strings.Contains(comments[name], forServers) != (heading == forServers):
			t.Errorf("the comment on %s must say %q if and only if it is listed there", name, forServers)
		case heading == "" && !strings.HasPrefix(name, "Err") && !slices.Contains(implied, name):
			t.Errorf("list %s in doc.go", name)
		}
	}
}

var docLink = regexp.MustCompile(`\[([A-Z][\w.]*)\]`)

// listedUnder returns the names that the list under a heading of a doc comment links to.
func listedUnder(comment, heading string) (names []string) {
	_, section, _ := strings.Cut(comment, "\n# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n# ")
	_, list, _ := strings.Cut(section, "\n  - ")
	for _, match := range docLink.FindAllStringSubmatch(list, -1) {
		names = append(names, match[1])
	}
	return names
}

// rootComments returns the comment on package muster, and those on its exported names, Config's fields and Node's methods.
func rootComments(t *testing.T) (overview string, comments map[string]string) {
	t.Helper()
	t.Chdir(root)
	// Package doc changes the syntax trees, so it can't use those of parseTree.
	paths, _ := filepath.Glob("*.go") // the pattern is valid
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		f, err := parser.ParseFile(fset, path, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	p, err := doc.NewFromFiles(fset, files, modulePath)
	if err != nil {
		t.Fatal(err)
	}
	comments = map[string]string{}
	funcs, values := p.Funcs, slices.Concat(p.Consts, p.Vars)
	for _, typ := range p.Types {
		comments[typ.Name] = typ.Doc
		funcs, values = append(funcs, typ.Funcs...), slices.Concat(values, typ.Consts, typ.Vars)
		switch typ.Name {
		case "Node":
			for _, method := range typ.Methods {
				comments["Node."+method.Name] = method.Doc
			}
		case "Config":
			for _, field := range typ.Decl.Specs[0].(*ast.TypeSpec).Type.(*ast.StructType).Fields.List {
				for _, name := range field.Names {
					comments["Config."+name.Name] = field.Doc.Text()
				}
			}
		}
	}
	for _, f := range funcs {
		comments[f.Name] = f.Doc
	}
	for _, v := range values {
		for _, name := range v.Names {
			comments[name] = v.Doc
		}
	}
	return p.Doc, comments
}
