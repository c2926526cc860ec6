package released

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/format"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

var makeReleased = flag.Bool("make-released", false, "write the listings of the last release")

// TestMakeReleased writes, from the sources of the last release, what it exports
// to other Go programs and what the users of its command can name. It is skipped
// without the flag -make-released.
func TestMakeReleased(t *testing.T) {
	if !*makeReleased {
		t.Skip("only with -make-released")
	}
	source := t.TempDir()
	testproc.LastRelease.Files(t, source)
	makeAPI(t, source)
	makeInterface(t, source)
}

// makeInterface has cmd/muster/released_test.go list the names. Releases before
// that file was written get today's.
func makeInterface(t *testing.T, source string) {
	t.Helper()
	const lister, command = "released_test.go", "cmd/muster"
	copied := filepath.Join(source, command, lister)
	if _, err := os.Stat(copied); errors.Is(err, fs.ErrNotExist) {
		b, err := os.ReadFile(filepath.Join("../..", command, lister))
		if err == nil {
			err = os.WriteFile(copied, b, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	out, err := filepath.Abs(filepath.Join("../..", command, "testdata/released", string(testproc.LastRelease)+".txt"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", "test", "./"+command, "-run", "TestReleasedInterface", "-list-interface", out)
	cmd.Dir = source
	if said, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, said)
	}
}

// makeAPI writes api/COMMIT_test.go.
func makeAPI(t *testing.T, source string) {
	t.Helper()
	uses := &usage{names: map[string]string{}}
	for _, p := range public(t, source) {
		uses.add(p)
	}
	code, err := uses.source()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("api/"+string(testproc.LastRelease)+"_test.go", code, 0o644); err != nil {
		t.Fatal(err)
	}
}

// public returns the packages of the module in dir that other modules can use.
func public(t *testing.T, dir string) []*types.Package {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export", "-json=ImportPath,Export,Name,Module", "./...")
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	exports, paths := map[string]string{}, []string(nil)
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct {
			ImportPath, Export, Name string
			Module                   *struct{ Main bool }
		}
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		exports[p.ImportPath] = p.Export
		elements := strings.Split(p.ImportPath, "/")
		if p.Module != nil && p.Module.Main && p.Name != "main" && !slices.Contains(elements, "internal") && !slices.Contains(elements, "test") {
			paths = append(paths, p.ImportPath)
		}
	}
	load := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	slices.Sort(paths)
	all := make([]*types.Package, len(paths))
	for i, path := range paths {
		if all[i], err = load.Import(path); err != nil {
			t.Fatal(err)
		}
	}
	return all
}

// usage is Go source that uses everything that packages export, in a way that
// fits only the types that they have.
type usage struct {
	names map[string]string // import path: name in the source
	body  strings.Builder
}

func (u *usage) printf(format string, args ...any) { fmt.Fprintf(&u.body, format, args...) }

// name returns the name by which the source refers to the package.
func (u *usage) name(p *types.Package) string {
	name, ok := u.names[p.Path()]
	for taken := true; !ok && taken; {
		name += p.Name()
		taken = false
		for _, other := range u.names {
			taken = taken || other == name
		}
	}
	u.names[p.Path()] = name
	return name
}

// unexported matches the name of a type that only its own package can name.
var unexported = regexp.MustCompile(`\w\.[a-z_]`)

// write returns the type as source, or false if other modules can't name it.
func (u *usage) write(t types.Type) (string, bool) {
	s := types.TypeString(t, u.name)
	return s, !unexported.MatchString(s) && !strings.Contains(types.TypeString(t, nil), "/internal/")
}

func (u *usage) add(p *types.Package) {
	u.printf("\n// Package %s.\n\n", p.Path())
	for _, name := range p.Scope().Names() {
		if o := p.Scope().Lookup(name); o.Exported() {
			u.object(o, u.name(p)+"."+name)
		}
	}
}

func (u *usage) object(o types.Object, name string) {
	t, writable := u.write(o.Type())
	switch o := o.(type) {
	case *types.Const:
		if b, ok := o.Type().(*types.Basic); ok && b.Info()&types.IsUntyped != 0 {
			t = types.Default(b).String()
		}
		u.printf("const _ %s = %s\n", t, name)
	case *types.Var:
		u.printf("var _ *%s = &%s\n", t, name)
	case *types.Func:
		if !writable {
			t = "any"
		}
		u.printf("var _ %s = %s\n", t, name)
	case *types.TypeName:
		u.typeName(types.Unalias(o.Type()), name)
	}
}

func (u *usage) typeName(t types.Type, name string) {
	switch under := t.Underlying().(type) {
	case *types.Struct:
		u.printf("var _ %s\n", name)
		for f := range under.Fields() {
			if ft, ok := u.write(f.Type()); ok && f.Exported() {
				u.printf("var _ = func(x *%s) *%s { return &x.%s }\n", name, ft, f.Name())
			}
		}
	case *types.Interface:
		s, ok := u.write(under)
		if !ok {
			u.printf("var _ %s\n", name)
			return
		}
		u.printf("var _ = func(x %s) %s { return x }\n", name, s)
		if !slices.ContainsFunc(slices.Collect(under.Methods()), func(m *types.Func) bool { return !m.Exported() }) {
			// Other modules may implement it: a new method breaks them.
			u.printf("var _ = func(x %s) %s { return x }\n", s, name)
		}
		return
	default:
		if s, ok := u.write(under); ok {
			u.printf("var _ = func(x *%s) *%s { return (*%s)(x) }\n", name, s, s)
		}
	}
	values := types.NewMethodSet(t)
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		receiver, from := t, name
		if values.Lookup(nil, m.Obj().Name()) == nil {
			receiver, from = types.NewPointer(t), "(*"+name+")"
		}
		if s, ok := u.write(expression(receiver, m.Type().(*types.Signature))); ok && m.Obj().Exported() {
			u.printf("var _ %s = %s.%s\n", s, from, m.Obj().Name())
		}
	}
}

// expression returns the type of a method expression: the method's signature
// with the receiver as its first parameter.
func expression(receiver types.Type, method *types.Signature) types.Type {
	params := []*types.Var{types.NewParam(token.NoPos, nil, "", receiver)}
	for p := range method.Params().Variables() {
		params = append(params, types.NewParam(token.NoPos, nil, "", p.Type()))
	}
	results := make([]*types.Var, 0, method.Results().Len())
	for r := range method.Results().Variables() {
		results = append(results, types.NewParam(token.NoPos, nil, "", r.Type()))
	}
	return types.NewSignatureType(nil, nil, nil, types.NewTuple(params...), types.NewTuple(results...), method.Variadic())
}

func (u *usage) source() ([]byte, error) {
	var out bytes.Buffer
	fmt.Fprintf(&out, `// Code generated by "go test ./test/released -run TestMake -make-released"; DO NOT EDIT.

// Package api uses everything that the packages of release %[1]s export. If it
// doesn't compile, neither do programs that were written for that release: keep
// the old name as a deprecated one, with its type.
package api

import (
`, string(testproc.LastRelease))
	for _, p := range slices.Sorted(maps.Keys(u.names)) {
		if name := u.names[p]; strings.Contains(u.body.String(), name+".") {
			if name == path.Base(p) {
				name = ""
			}
			fmt.Fprintf(&out, "%s %q\n", name, p)
		}
	}
	fmt.Fprintf(&out, ")\n%s", u.body.String())
	once, err := format.Source(out.Bytes())
	if err != nil {
		return nil, err
	}
	return format.Source(once) // function literals take a second pass
}
