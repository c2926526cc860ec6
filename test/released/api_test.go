package released

import (
	"bytes"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// exceptions are the incompatible changes that can't be undone, because a later release
// has them. Each is the beginning of a message of apidiff.
var exceptions = map[testproc.Release][]string{
	"cfc75f0": {
		// Release 1e92715 added the field Progress, which is a function. No struct with such a
		// field is comparable, and any other type of the field would break that release's users.
		"Server_RestoreOptions: old is comparable, new is not",
		// These constants have another value in release 1e92715: a help text, and the version
		// that clients of etcd are told.
		"Discovery_spec_Forms: value changed",
		"Server_EtcdVersion: value changed",
	},
}

func listingFile(r testproc.Release) string { return filepath.Join("testdata", string(r)+".txt") }

func adapterListingFile(r testproc.Release) string { return listingFile(r + "-hashicorp") }

// Programs that were written for a release compile with today's packages. To rename or
// move something, keep the old name as an alias or a deprecated function.
func TestReleasedAPI(t *testing.T) {
	depth.Slow(t)
	apidiff, today := buildAPIDiff(t), listAPI(publicPackages(t, "../.."))
	for _, release := range testproc.Releases {
		released, err := os.ReadFile(listingFile(release))
		if err != nil {
			t.Fatal(err)
		}
		changes := incompatible(t, apidiff, ".", released, today)
		remove := func(prefix string) (found bool) {
			before := len(changes)
			changes = slices.DeleteFunc(changes, func(change string) bool { return strings.HasPrefix(change, prefix) })
			return len(changes) < before
		}
		remove("Muster_Version: value changed") // as it does with each release
		for _, exception := range exceptions[release] {
			if !remove(exception) {
				t.Errorf("release %s needs no exception for %q", release, exception)
			}
		}
		for _, change := range changes {
			t.Errorf("incompatible with release %s: %s", release, change)
		}
	}
}

// The adapter for hashicorp/raft is a module of its own, which releases have had since 0.4.0.
func TestReleasedAPIOfAdapter(t *testing.T) {
	depth.Slow(t)
	const adapter = "../../hashicorp"
	files, err := filepath.Glob(adapterListingFile("*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no release has a listing of the adapter: %v", err)
	}
	apidiff, today := buildAPIDiff(t), listAPI(publicPackages(t, adapter))
	for _, file := range files {
		for _, change := range incompatible(t, apidiff, adapter, []byte(readText(t, file)), today) {
			t.Errorf("incompatible with %s: %s", file, change)
		}
	}
}

// go doc shows neither fields nor methods for an alias of an internal type.
func TestLibraryNamesNoInternalType(t *testing.T) {
	library := slices.DeleteFunc(publicPackages(t, "../.."), func(p *types.Package) bool {
		return p.Name() == "kv" || p.Name() == "server"
	})
	for line := range strings.Lines(string(listAPI(library))) {
		if strings.Contains(line, "internal_") {
			t.Errorf("the API refers to an internal type: %s", line)
		}
	}
}

// The comparison follows a type into other packages, and sees what unexported fields cause.
func TestAPIComparison(t *testing.T) {
	depth.Slow(t)
	const (
		status = "type S struct{ A int }; func (S) M() {}; "
		uses   = "type Outer struct{ S }; func F(S) {}; "
		moved  = `import "b"; type S = b.S; `
	)
	apidiff := buildAPIDiff(t)
	for _, c := range []struct {
		name     string
		old, new module
		want     string // a part of the first change; empty if there is none
	}{
		{"moved", module{a: status + uses}, module{a: moved + uses, b: status}, ""},
		{"moved out of an internal package", module{a: moved + uses, b: status, internal: true}, module{a: status + uses}, ""},
		{"moved without an alias", module{a: status}, module{b: status}, "A_S: removed"},
		{"copied", module{a: moved, b: status}, module{a: status, b: status}, "A_S: changed"},
		{"moved and changed", module{a: status}, module{a: moved, b: "type S struct{}; func (S) M() {}"}, "A_S.A: removed"},
		{
			"internal type changed",
			module{a: moved, b: status, internal: true},
			module{a: moved, b: "type S struct{ A int }", internal: true},
			"S.M: removed",
		},
		{"unexported slice", module{a: "type S struct{ a int }"}, module{a: "type S struct{ a []int }"}, "old is comparable"},
		{"no longer embedded", module{a: status + "type O struct{ S }"}, module{a: status + "type O struct{ S S }"}, "removed"},
		{"method added to an interface", module{a: "type I interface{}"}, module{a: "type I interface{ M() }"}, "M: added"},
		{
			"sealed interface",
			module{a: "type I interface{ is() }; type S int; func (S) is() {}"},
			module{a: "type I interface{ is() }; type S int"},
			"A_S: no longer implements",
		},
		{"constant", module{a: "const C = 0.5"}, module{a: "const C = 0.25"}, "A_C: value changed"},
		{
			"generic",
			module{a: "type G[T any] struct{ V T }; func (*G[T]) M(T) {}; func F[T any](G[T]) {}"},
			module{a: "type G[T any] struct{ V T }; func (*G[T]) M() {}; func F[T any](G[T]) {}"},
			"M: changed",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			changes := incompatible(t, apidiff, ".", c.old.list(t), c.new.list(t))
			if (c.want == "") != (len(changes) == 0) || len(changes) > 0 && !strings.Contains(changes[0], c.want) {
				t.Errorf("changes: %q, want %q", changes, c.want)
			}
		})
	}
}

// module is the source of the packages a and b. Package a may import "b".
type module struct {
	a, b     string
	internal bool // b is an internal package
}

// onePackage is an importer that returns the same package for every path.
type onePackage struct{ *types.Package }

func (p onePackage) Import(string) (*types.Package, error) { return p.Package, nil }

func (m module) list(t *testing.T) []byte {
	t.Helper()
	check := func(path, source string, imported *types.Package) *types.Package {
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, path, "package "+filepath.Base(path)+"; "+source, 0)
		if err != nil {
			t.Fatal(err)
		}
		p, err := (&types.Config{Importer: onePackage{imported}}).Check(modulePath+path, fset, []*ast.File{f}, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if m.internal {
		return listAPI([]*types.Package{check("/a", m.a, check("/internal/b", m.b, nil))})
	}
	b := check("/b", m.b, nil)
	return listAPI([]*types.Package{check("/a", m.a, b), b})
}

// buildAPIDiff returns the path of the program in the directory apidiff.
func buildAPIDiff(t *testing.T) string {
	t.Helper()
	if _, err := os.ReadDir("apidiff"); err != nil { // so that a change there ends the cached result
		t.Fatal(err)
	}
	program := filepath.Join(t.TempDir(), "apidiff.exe") // Windows needs the extension
	if out, err := exec.CommandContext(t.Context(), "go", "-C", "apidiff", "build", "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("build apidiff: %v: %s", err, out)
	}
	return program
}

// incompatible returns the incompatible changes between two results of listAPI. Their imports are resolved in the
// module that contains moduleDir.
func incompatible(t *testing.T, apidiff, moduleDir string, before, after []byte) (changes []string) {
	t.Helper()
	dir := t.TempDir()
	files := []string{filepath.Join(dir, "old"), filepath.Join(dir, "new")}
	for i, listing := range [][]byte{before, after} {
		if err := os.WriteFile(files[i], listing, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), apidiff, files...)
	cmd.Dir, cmd.Stderr = moduleDir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("apidiff: %v: %s", err, &stderr)
	}
	for line := range strings.Lines(string(out)) {
		changes = append(changes, strings.TrimSpace(line))
	}
	return changes
}
