package repo_test

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/generated"
)

var (
	metricName = regexp.MustCompile(`^(muster|etcd|grpc_server)_[a-z0-9_]+$`)
	metricType = regexp.MustCompile(`counter|gauge|histogram`)
)

// The metrics are read from the source, because no single member serves them all. TestMetricsAreDocumented in
// package server compares the page with what a member serves.
func TestMetricsPageIsGenerated(t *testing.T) {
	t.Chdir(root)
	rows := map[string][]string{} // by part of the page
	for _, p := range parseTree(t) {
		for _, f := range p.files {
			for n := range ast.Preorder(f) {
				call, ok := n.(*ast.CallExpr)
				if !ok || len(call.Args) == 0 {
					continue
				}
				kind := metricType.FindString(strings.ToLower(types.ExprString(call.Fun) + selectorName(call.Args[0])))
				if kind == "" {
					continue
				}
				texts := stringsIn(f, call.Args...) // the name, the help and the labels
				if len(texts) == 0 || !metricName.MatchString(texts[0]) {
					continue
				}
				if len(texts) == 1 {
					t.Fatalf("%s: found no help for %s", p.fset.Position(call.Pos()), texts[0])
				}
				slices.Sort(texts[2:])
				part := metricsPart(p.path, texts[0])
				cells := []string{generated.Code(texts[0]), kind, generated.Code(texts[2:]...)}
				if strings.HasPrefix(texts[0], "muster_") { // the others have etcd's meaning
					cells = append(cells, texts[1])
				}
				rows[part] = append(rows[part], generated.Row(cells...))
			}
		}
	}
	for _, part := range []string{"node", "server", "backups", "audit", "etcd-node", "etcd-server"} {
		header := generated.Header("metric", "type", "labels", "meaning")
		if strings.HasPrefix(part, "etcd-") {
			header = generated.Header("metric", "type", "labels")
		}
		slices.Sort(rows[part])
		generated.Block(t, "docs/reference/metrics.md", part, header+strings.Join(rows[part], ""))
	}
}

// metricsPart returns the name of the page's table that lists a metric of the package.
func metricsPart(pkg, name string) string {
	switch own := strings.HasPrefix(name, "muster_"); {
	case !own && pkg == "metrics":
		return "etcd-node"
	case !own:
		return "etcd-server"
	case pkg == "metrics":
		return "node"
	case strings.HasPrefix(name, "muster_backup_"):
		return "backups"
	case strings.HasPrefix(name, "muster_audit_"):
		return "audit"
	}
	return "server"
}

// selectorName returns Name for the expression x.Name, and otherwise "".
func selectorName(e ast.Expr) string {
	if s, ok := e.(*ast.SelectorExpr); ok {
		return s.Sel.Name
	}
	return ""
}

// stringsIn returns the string literals in the expressions. It follows the names help and labels to their
// definitions in the file.
func stringsIn(f *ast.File, exprs ...ast.Expr) (texts []string) {
	for _, e := range exprs {
		for n := range ast.Preorder(e) {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				text, _ := strconv.Unquote(lit.Value)
				texts = append(texts, text)
			}
			if id, ok := n.(*ast.Ident); ok && (id.Name == "help" || id.Name == "labels") {
				texts = append(texts, stringsIn(f, definition(f, id.Name)...)...)
			}
		}
	}
	return texts
}

// definition returns the values of the first declaration in the file that begins with the name.
func definition(f *ast.File, name string) []ast.Expr {
	for n := range ast.Preorder(f) {
		if spec, ok := n.(*ast.ValueSpec); ok && spec.Names[0].Name == name {
			return spec.Values
		}
		if s, ok := n.(*ast.AssignStmt); ok && s.Tok == token.DEFINE && types.ExprString(s.Lhs[0]) == name {
			return s.Rhs
		}
	}
	return nil
}
