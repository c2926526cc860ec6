package repo_test

import (
	"go/ast"
	"regexp"
	"slices"
	"testing"
)

// TestRoutesAreDocumented: docs/api.md lists exactly the routes under /v1/ that the source registers.
func TestRoutesAreDocumented(t *testing.T) {
	t.Chdir(root)
	route := regexp.MustCompile("[\"`]((?:GET|POST) /v1/[^\"`]+)[\"`]")
	var served, listed []string
	for _, p := range parseTree(t) {
		for _, file := range p.files {
			for n := range ast.Preorder(file) {
				if literal, ok := n.(*ast.BasicLit); ok && route.MatchString(literal.Value) {
					served = append(served, route.FindStringSubmatch(literal.Value)[1])
				}
			}
		}
	}
	for _, m := range route.FindAllStringSubmatch(pages(t)["docs/api.md"], -1) {
		listed = append(listed, m[1])
	}
	slices.Sort(served)
	slices.Sort(listed)
	if len(served) == 0 || !slices.Equal(served, listed) {
		t.Errorf("the source has the routes\n%q\nand docs/api.md lists\n%q", served, listed)
	}
}
