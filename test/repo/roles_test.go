package repo_test

import (
	"go/ast"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/generated"
)

// comparesRoles lists the files that may single out a node role, and why.
var comparesRoles = map[string]string{
	"cluster/node_role.go":                         "it says what each role can do",
	"internal/core/membership/assumptions.go":      "`muster plan` has a verb that adds a witness",
	"metrics/collector.go":                         "the metric muster_witness is about that role",
	"server/cli/internal/serveflags/serveflags.go": "--witness contradicts any other --role",
	"server/cli/internal/serveflags/token.go":      "a witness token contradicts any other --role",
}

// Code that compares with a particular role would treat a new role wrongly, and nothing would point to that code.
func TestCodeAsksWhatARoleCanDo(t *testing.T) {
	t.Chdir(root)
	roles, found := roleConstants(t), map[string]bool{}
	for _, p := range parseTree(t) {
		if strings.Contains(p.path, "internal/testkit") || within(p.path, "test") || within(p.path, "server/test") {
			continue // a test should not take its expectations from the methods that it checks
		}
		for _, n := range roleComparisons(p, roles) {
			at := p.fset.Position(n.Pos())
			file := filepath.ToSlash(at.Filename)
			found[file] = true
			if comparesRoles[file] == "" {
				t.Errorf("%s: compares with a particular role; ask what the role can do (cluster/node_role.go)", at)
			}
		}
	}
	for file := range comparesRoles {
		if !found[file] {
			t.Errorf("%s no longer compares with a role: remove it from this test", file)
		}
	}
}

// roleConstants returns the qualified names of the constants of type [cluster.NodeRole].
func roleConstants(t *testing.T) (names []string) {
	t.Helper()
	for name, c := range constants(t) {
		if strings.HasPrefix(name, "cluster.") && strings.HasSuffix(c.typeName, "NodeRole") {
			names = append(names, name)
		}
	}
	if len(names) != len(cluster.NodeRoles()) {
		t.Fatalf("the constants are %v, but NodeRoles returns %v", names, cluster.NodeRoles())
	}
	return names
}

// roleComparisons returns the places where p uses Member.IsWitness, compares a field NodeRole with a literal, or uses
// one of the named constants other than to assign it.
func roleComparisons(p *pkg, roles []string) (found []ast.Node) {
	allowed := map[ast.Node]bool{}
	for _, f := range p.files {
		for node := range ast.Preorder(f) {
			compares := false
			switch n := node.(type) {
			case *ast.AssignStmt:
				for _, value := range n.Rhs {
					allowed[value] = true
				}
			case *ast.KeyValueExpr:
				allowed[n.Value] = true
			case *ast.BinaryExpr:
				field, isField := n.X.(*ast.SelectorExpr)
				_, isLiteral := n.Y.(*ast.BasicLit)
				compares = isField && isLiteral && field.Sel.Name == "NodeRole"
			case *ast.SelectorExpr:
				compares = !allowed[n] && (n.Sel.Name == "IsWitness" || slices.Contains(roles, qualifiedName(n)))
			case *ast.Ident:
				compares = !allowed[n] && slices.Contains(roles, p.path+"."+n.Name)
			}
			if compares {
				found = append(found, node)
			}
		}
	}
	return found
}

func TestComparisonsWithARoleAreFound(t *testing.T) {
	t.Chdir(root)
	roles := roleConstants(t)
	for statement, want := range map[string]int{
		`_ = r != cluster.DataNode`:                               1,
		`_ = m.NodeRole == "witness"`:                             1,
		`_ = m.IsWitness()`:                                       1,
		`_ = slices.IndexFunc(all, cluster.Member.IsWitness)`:     1,
		`switch r { case cluster.Witness, cluster.ReadReplica: }`: 2,
		`voters[cluster.Witness]++`:                               1,
		`r = cluster.Witness`:                                     0,
		`_ = cluster.Member{NodeRole: cluster.Witness}`:           0,
		`_ = m.NodeRole.StoresData() && m.NodeRole == r`:          0,
	} {
		p := parseSource(t, "package planted\nfunc f() { "+statement+" }")
		if got := len(roleComparisons(p, roles)); got != want {
			t.Errorf("%s: found %d comparisons, want %d", statement, got, want)
		}
	}
}

func TestTableOfRolesIsGenerated(t *testing.T) {
	word := map[bool]string{true: "yes", false: "no"}
	table := generated.Header("`--role`", "stores the data, serves clients", "may vote", "may lead")
	for _, r := range cluster.NodeRoles() {
		table += generated.Row(generated.Code(r.String()), word[r.StoresData()], word[r.MayVote()], word[r.MayLead()])
	}
	generated.Block(t, "docs/operate/members/witness.md", "roles", table)
}
