package repo_test

import (
	"go/ast"
	"regexp"
	"slices"
	"testing"
)

// TestRoutesAreInTheTable: the table of routes lists exactly the routes under /v1/ that the source registers. A
// route that is missing there would be undocumented, and only root could use it.
func TestRoutesAreInTheTable(t *testing.T) {
	t.Chdir(root)
	route := regexp.MustCompile(`^"((?:GET|POST) /v1/[^"]+)"$`)
	var served, listed []string
	for _, p := range parseTree(t) {
		list := &served
		if p.path == "server/internal/clientport/route" {
			list = &listed
		}
		for _, file := range p.files {
			for n := range ast.Preorder(file) {
				if literal, ok := n.(*ast.BasicLit); ok && route.MatchString(literal.Value) {
					*list = append(*list, route.FindStringSubmatch(literal.Value)[1])
				}
			}
		}
	}
	slices.Sort(served)
	slices.Sort(listed)
	if len(served) == 0 || !slices.Equal(served, listed) {
		t.Errorf("the source has the routes\n%q\nand server/internal/clientport/route lists\n%q", served, listed)
	}
}
