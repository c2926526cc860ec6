package kubernetes

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var (
	against = flag.String("against", "muster", "what the tests run on: muster, or etcd for reference")
	only    = flag.String("only", "", "which of Kubernetes' tests to run, as go test's -run")
)

const (
	storage    = "k8s.io/apiserver/pkg/storage"
	etcd3      = storage + "/etcd3"
	testServer = etcd3 + "/testserver"
)

// TestStorage runs the tests of Kubernetes' storage layer. With -short, it runs only those of the package etcd3.
func TestStorage(t *testing.T) {
	args := []string{"test", "-trimpath", "-vet=off", "-count=1", "-timeout=20m", "-run=" + *only}
	muster := build(t)
	if *against == "muster" {
		args = append(args, "-modfile="+patched(t))
	}
	tested := []string{etcd3}
	if !testing.Short() {
		tested = packagesWithEtcd(t)
	}
	for _, pkg := range tested {
		t.Run(strings.TrimPrefix(pkg, storage+"/"), func(t *testing.T) {
			served := filepath.Join(t.TempDir(), "served")
			cmd := exec.Command("go", append(args, pkg)...)
			cmd.Env = append(os.Environ(), "COMPAT_MUSTER="+muster, "COMPAT_SERVED="+served)
			out, err := cmd.CombinedOutput()
			if t.Logf("%s", out); err != nil {
				t.Error(err)
			}
			// All packages use the same test server, but some start it seldom or never.
			if *against == "muster" && pkg == etcd3 {
				servedByMuster(t, served)
			}
		})
	}
}

// packagesWithEtcd returns the packages of the storage layer whose tests can start etcd. A fixed list would miss
// the tests that a release of Kubernetes moves to a new package.
func packagesWithEtcd(t *testing.T) []string {
	const format = `{{range .Deps}}{{if eq . "` + testServer + `"}}{{$.ForTest}}{{end}}{{end}}`
	out, err := exec.Command("go", "list", "-e", "-test", "-f", format, storage+"/...").Output()
	packages := slices.Compact(slices.Sorted(strings.FieldsSeq(string(out))))
	if err != nil || !slices.Contains(packages, etcd3) {
		t.Fatalf("the packages whose tests can start etcd are %q: %v", packages, err)
	}
	return packages
}

// servedByMuster fails the test unless muster served the requests of the tests. It reads
// the file notes, which recordServed wrote.
func servedByMuster(t *testing.T, notes string) {
	text, err := os.ReadFile(notes)
	if err != nil {
		t.Fatalf("no test ended a muster: %v", err)
	}
	musters, calls := 0, 0
	for line := range strings.Lines(string(text)) {
		var name string
		var n int
		if _, err := fmt.Sscan(line, &name, &n); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		musters, calls = musters+1, calls+n
	}
	t.Logf("%d musters answered %d calls", musters, calls)
	if *only == "" && (musters < 50 || calls < 1000) {
		t.Error("these are too few to have served the tests")
	}
}

// build returns the path of the muster that the Makefile has built, or else builds one.
func build(t *testing.T) string {
	if path := os.Getenv("COMPAT_MUSTER"); path != "" {
		return path
	}
	out := filepath.Join(t.TempDir(), "muster")
	cmd := exec.Command("go", "build", "-ldflags=-w", "-o", out, "./cmd/muster")
	cmd.Dir = "../../.."
	if text, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build muster: %v\n%s", err, text)
	}
	return out
}

// patched returns the path of a go.mod that replaces k8s.io/apiserver by a copy whose test
// server is muster.
func patched(t *testing.T) string {
	list, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "k8s.io/apiserver").Output()
	if err != nil {
		t.Fatalf("find k8s.io/apiserver: %v", err)
	}
	dir := t.TempDir()
	tree := filepath.Join(dir, "apiserver")
	if err := os.CopyFS(tree, os.DirFS(strings.TrimSpace(string(list)))); err != nil {
		t.Fatal(err)
	}
	theirs := filepath.Join(tree, "pkg/storage/etcd3/testserver/test_server.go")
	if err := os.Remove(theirs); err != nil { // it is there, and read-only
		t.Fatal(err)
	}
	copyFile(t, "testserver/muster.go", theirs)
	mod := filepath.Join(dir, "go.mod")
	copyFile(t, "go.mod", mod)
	copyFile(t, "go.sum", filepath.Join(dir, "go.sum"))
	if text, err := exec.Command("go", "mod", "edit", "-replace=k8s.io/apiserver="+tree, mod).CombinedOutput(); err != nil {
		t.Fatalf("edit go.mod: %v\n%s", err, text)
	}
	return mod
}

func copyFile(t *testing.T, from, to string) {
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, text, 0o644); err != nil {
		t.Fatal(err)
	}
}
