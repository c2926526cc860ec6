// Package messages reads the definitions of diagnostic messages and advice from the source of package diagnose. Tests
// use it to write docs/reference/why.md, and to check that each piece of advice is followed.
package messages

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"

	"github.com/musterhq/muster/internal/wording"
)

// Message is the definition of a diagnostic message or of a piece of advice, as found in package diagnose.
type Message struct {
	Name         string   // the variable, or the constant that is the key in the map of fixes
	File         string   // the name of the source file
	Code         string   // "" for advice that is used in several reasons
	Text, WayOut string   // the templates; "" if taken from the first message with this code
	Params       []string // the names of the function's parameters
	IsAdvice     bool     // the function returns only the way out
}

// Read returns all diagnostic messages in source order, with settings named as program p names them. root is the
// module's directory.
func Read(root string, p wording.Program) ([]Message, error) {
	paths, err := filepath.Glob(filepath.Join(root, "internal/diagnose/table*.go"))
	if err != nil {
		return nil, err
	}
	constants := constants{}
	var all []Message
	// Constants must be read before the files that use them. They are in codes.go and in table.go, which sorts first.
	for _, path := range append([]string{filepath.Join(root, "internal/reasoncode/codes.go")}, paths...) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		code := "" // of the last reason in this file
		for _, decl := range file.Decls {
			d, ok := decl.(*ast.GenDecl)
			if !ok || d.Tok != token.CONST && d.Tok != token.VAR {
				continue
			}
			for _, spec := range d.Specs {
				name, value := spec.(*ast.ValueSpec).Names[0].Name, spec.(*ast.ValueSpec).Values[0]
				if d.Tok == token.CONST {
					constants[name] = constants.eval(value)
					continue
				}
				for _, m := range constants.messages(name, value) {
					if m.IsAdvice {
						m.Code = code // advice that follows a reason is another way out of that reason
					}
					m.File, code = filepath.Base(path), m.Code
					m.WayOut = p.Expand(m.WayOut)
					all = append(all, m)
				}
			}
		}
	}
	return all, nil
}

// constants holds the values of string constants, by name.
type constants map[string]string

// messages extracts the diagnostic messages from the initializer of the named variable.
func (c constants) messages(name string, value ast.Expr) (all []Message) {
	switch v := value.(type) {
	case *ast.CompositeLit: // the map of fixes
		for _, e := range v.Elts {
			e := e.(*ast.KeyValueExpr)
			all = append(all, Message{Name: e.Key.(*ast.SelectorExpr).Sel.Name, WayOut: c.eval(e.Value), IsAdvice: true})
		}
	case *ast.CallExpr:
		m := Message{Name: name, WayOut: c.eval(v.Args[len(v.Args)-1]), IsAdvice: len(v.Args) == 1}
		if !m.IsAdvice {
			m.Code, m.Text = c.eval(v.Args[0]), c.eval(v.Args[1])
		}
		if generic, ok := v.Fun.(*ast.IndexExpr); ok {
			for _, field := range generic.Index.(*ast.FuncType).Params.List {
				for _, n := range field.Names {
					m.Params = append(m.Params, n.Name)
				}
			}
		}
		all = append(all, m)
	}
	return all
}

// eval returns the value of a constant string expression.
func (c constants) eval(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.BinaryExpr:
		return c.eval(e.X) + c.eval(e.Y)
	case *ast.SelectorExpr:
		return c.eval(e.Sel)
	case *ast.BasicLit:
		if s, err := strconv.Unquote(e.Value); err == nil {
			return s
		}
	case *ast.Ident:
		if s, ok := c[e.Name]; ok {
			return s
		}
	}
	panic(fmt.Sprintf("messages: %v is not a known string constant", e))
}
