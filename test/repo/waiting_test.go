package repo_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// ownPolling lists the functions that may have a polling loop of their own, by file; see [polls].
var ownPolling = map[string]string{
	"test/etcd/apiserver/faults_test.go":       "until",        // its module does not depend on muster
	"internal/kv/purge_bench_test.go":          "puts",         // paces a load
	"test/deploy/controlplane/events_test.go":  "keepProbing",  // paces requests, each of which must succeed
	"test/deploy/controlplane/move_test.go":    "repeat",       // likewise
	"server/test/virtual/move_clients_test.go": "repeat",       // likewise
	"server/renewal_test.go":                   "keepRenewing", // paces renewals, each of which must succeed
}

// TestOneEventually: tests wait for a condition with package eventually. Private copies differ in their
// timeouts, and the short ones fail on a busy machine.
func TestOneEventually(t *testing.T) {
	t.Chdir(root)
	err := filepath.WalkDir(".", func(name string, d fs.DirEntry, err error) error {
		name = filepath.ToSlash(name)
		switch {
		case err != nil:
			return err
		case slices.Contains([]string{".git", "bin", "node_modules", "testdata", "eventually"}, d.Name()) && d.IsDir():
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go"):
			return nil
		case !strings.HasSuffix(name, "_test.go") && !within(name, "test") && !within(name, "internal/testkit"):
			return nil
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range f.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok && polls(fn) && ownPolling[name] != fn.Name.Name {
				t.Errorf("%s: %s polls a condition: use internal/testkit/eventually", name, fn.Name)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// polls reports whether fn has a loop that pauses and calls a condition. A condition is a parameter of fn that
// is a function and returns a bool or an error. A loop that steps a simulated clock does not pause.
func polls(fn *ast.FuncDecl) (found bool) {
	var conditions []string
	for _, param := range fn.Type.Params.List {
		f, ok := param.Type.(*ast.FuncType)
		if !ok || f.Results.NumFields() == 0 {
			continue
		}
		if last := types.ExprString(f.Results.List[len(f.Results.List)-1].Type); last == "bool" || last == "error" {
			for _, name := range param.Names {
				conditions = append(conditions, name.Name)
			}
		}
	}
	ast.Inspect(fn, func(n ast.Node) bool {
		switch n.(type) {
		case *ast.ForStmt, *ast.RangeStmt:
			found = found || calls(n, conditions...) && calls(n, "time.Sleep", "time.After", "time.Tick", "wait.Sleep")
		}
		return !found
	})
	return found
}

// calls reports whether n contains a call of one of the named functions.
func calls(n ast.Node, names ...string) bool {
	for n := range ast.Preorder(n) {
		if call, ok := n.(*ast.CallExpr); ok && slices.Contains(names, types.ExprString(call.Fun)) {
			return true
		}
	}
	return false
}

func TestPollingIsFound(t *testing.T) {
	for src, want := range map[string]bool{
		`func f(ok func() bool) { for !ok() { time.Sleep(1) } }`:                       true,
		`func f(try func() error) { for ; try() != nil; time.Sleep(1) {} }`:            true,
		`func f(is func() (bool, error)) { for range 9 { is(); <-time.After(1) } }`:    true,
		`func f(ok func() bool) { for !ok() { world.step() } }`:                        false,
		`func f(ok func() bool) { time.Sleep(1); eventually.True(t, "it is so", ok) }`: false,
		`func f(write func()) { for { write(); time.Sleep(1) } }`:                      false,
	} {
		if got := polls(parseSource(t, "package planted\n"+src).files[0].Decls[0].(*ast.FuncDecl)); got != want {
			t.Errorf("%s: polls is %v, want %v", src, got, want)
		}
	}
}
