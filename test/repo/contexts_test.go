package repo_test

import (
	"go/ast"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// contextKeys lists the keys of the context values that each package sets or reads, in sorted order. Each value
// describes one request, connection or operation.
var contextKeys = map[string]string{
	"hashicorp":                           "barrierKey",
	"internal/adminapi":                   "callerKey",
	"internal/fair":                       "RequestKey",
	"internal/wait":                       "pausesKey",
	"internal/network/transport":          "tlsOnly tokenOnly",
	"internal/node":                       "reserveKey termKey",
	"internal/timeline":                   "requestKey",
	"server":                              "tlsState",
	"server/internal/clientport/audit":    "callKey",
	"server/internal/clientport/etcdapi":  "callKey countedKey refusalKey",
	"server/internal/clientport/gateway":  "OriginKey",
	"server/internal/clientport/listener": "slotKey",
	"server/internal/clientport/route":    "requestKey",

	// These two are exceptions.
	"internal/storage/fsys":   "contextKey", // see fileOperations
	"internal/testkit/bubble": "networkKey", // only helpers of tests read it
}

// fileOperations lists the files and folders that may take a file system from a context. They work on snapshot files,
// backups and stopped nodes; see fsys.NewContext.
const fileOperations = "remains.go internal/kv/import.go internal/kv/load.go internal/kv/etcdsnap " +
	"server/internal/backup/archive server/internal/backup/restore server/internal/backup/snapshot " +
	"server/internal/service/migration/back.go"

// A dependency in a context is lost without an error if a caller passes another context.
func TestContextsCarryOnlyListedValues(t *testing.T) {
	t.Chdir(root)
	adapter, err := parsePackage("hashicorp")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range append([]*pkg{adapter}, parseTree(t)...) {
		var keys []string
		eachCall(p, func(file string, call *ast.CallExpr) {
			if key := contextKey(call); key != nil {
				keys = append(keys, types.ExprString(key))
			}
			if types.ExprString(call.Fun) == "fsys.FromContext" &&
				!slices.ContainsFunc(strings.Fields(fileOperations), func(place string) bool { return within(file, place) }) {
				t.Errorf("%s takes its file system from a context: pass it as a parameter", file)
			}
		})
		slices.Sort(keys)
		if got, want := strings.Join(slices.Compact(keys), " "), contextKeys[p.path]; got != want {
			t.Errorf("package %s has the context keys %q, want %q: list a value that belongs to one request, "+
				"and pass a dependency as a parameter or in startup.Options", p.path, got, want)
		}
	}
}

// eachCall calls visit for each function call in p.
func eachCall(p *pkg, visit func(file string, call *ast.CallExpr)) {
	for _, f := range p.files {
		file := filepath.ToSlash(p.fset.File(f.Pos()).Name())
		for n := range ast.Preorder(f) {
			if call, ok := n.(*ast.CallExpr); ok {
				visit(file, call)
			}
		}
	}
}

// contextKey returns the name of the key in a call of context.WithValue or of Value(key{}). It returns nil for other
// calls.
func contextKey(call *ast.CallExpr) ast.Expr {
	switch name := types.ExprString(call.Fun); {
	case name == "context.WithValue":
		if key, ok := call.Args[1].(*ast.CompositeLit); ok {
			return key.Type
		}
		return call.Args[1]
	case strings.HasSuffix(name, ".Value") && len(call.Args) == 1:
		if key, ok := call.Args[0].(*ast.CompositeLit); ok {
			return key.Type
		}
	}
	return nil
}
