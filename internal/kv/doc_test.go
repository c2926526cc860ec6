package kv

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

// go doc shows neither the fields nor the methods of an alias, nor the methods that Watches embeds. The type's comment
// must list them.
func TestCommentsOfAliasesListAllMembers(t *testing.T) {
	aliases := map[string]any{
		"Auth": &Auth{}, "Caller": &Caller{},
		"Watches": &Watches{}, "WatchSpec": &WatchSpec{}, "WatchBatch": &WatchBatch{}, "WatchStats": &WatchStats{},
		"Loss": &Loss{}, "LostKey": &LostKey{}, "KeyRange": &KeyRange{},
	}
	files, err := filepath.Glob("*.go")
	must(t, err)
	for _, name := range files {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		must(t, err)
		for _, decl := range f.Decls {
			d, ok := decl.(*ast.GenDecl)
			if !ok || d.Tok != token.TYPE {
				continue
			}
			spec := d.Specs[0].(*ast.TypeSpec)
			alias := spec.Name.Name
			if !spec.Assign.IsValid() && aliases[alias] == nil || strings.Contains(d.Doc.Text(), "is the former name of") {
				continue
			}
			if aliases[alias] == nil {
				t.Fatalf("add the alias %s to this test", alias)
			}
			var members []string
			for m := range reflect.TypeOf(aliases[alias]).Methods() {
				members = append(members, m.Name)
			}
			for f := range reflect.TypeOf(aliases[alias]).Elem().Fields() {
				members = append(members, f.Name)
			}
			for _, m := range members {
				if ast.IsExported(m) && !regexp.MustCompile(`\b`+m+`\b`).MatchString(d.Doc.Text()) {
					t.Errorf("the comment of %s does not mention %s", alias, m)
				}
			}
			delete(aliases, alias)
		}
	}
	if len(aliases) > 0 {
		t.Errorf("no declaration found for %v", aliases)
	}
}
