package repo_test

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestLinkedModules lists the modules that a program with its own state machine
// links. Each more is code that its authors have to trust.
func TestLinkedModules(t *testing.T) {
	t.Chdir(root)
	out, err := exec.Command("go", "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", "./examples/counter").Output()
	if err != nil {
		t.Fatal(err)
	}
	modules := strings.Fields(string(out))
	slices.Sort(modules)
	want := []string{
		"github.com/dustin/go-humanize", "github.com/klauspost/compress", modulePath, "go.etcd.io/raft/v3", "golang.org/x/sys",
		"golang.org/x/text", "golang.org/x/time", "google.golang.org/protobuf",
	}
	if got := slices.Compact(modules); !slices.Equal(got, want) {
		t.Errorf("linked modules:\n%q\nwant\n%q", got, want)
	}
}

// TestOnlyBackupsLinkTheirClients: each of these modules has one importer, and programs that embed
// the library or the store link neither.
func TestOnlyBackupsLinkTheirClients(t *testing.T) {
	t.Chdir(root)
	importers := map[string]string{
		"github.com/aws": "server/internal/backup/target",
		"filippo.io/age": "server/internal/backup/archive",
	}
	args := []string{"list", "-deps"}
	for _, p := range parseTree(t) {
		for _, i := range p.imports {
			for module, importer := range importers {
				if within(i.path, module) && p.path != importer {
					t.Errorf("%s: only %s may import %s", i.at, importer, module)
				}
			}
		}
	}
	for folder := range strings.FieldsSeq(public + "kv mustertest") {
		args = append(args, "./"+folder)
	}
	out, err := exec.Command("go", args...).Output()
	if err != nil {
		t.Fatal(err)
	}
	for module := range importers {
		if strings.Contains(string(out), module) {
			t.Errorf("the library or kv links %s", module)
		}
	}
}

// If a program can execute a template, the linker keeps all exported methods, which adds several MB to the
// program and to a member's memory. cobra executes only the templates that a program sets.
func TestOnlyCobraImportsTemplates(t *testing.T) {
	t.Chdir(root)
	const format = `{{range .Imports}}{{if eq . "text/template" "html/template"}}{{$.ImportPath}} {{end}}{{end}}`
	out, err := exec.Command("go", "list", "-tags=grpcnotrace", "-deps", "-f", format, "./cmd/muster").Output()
	if err != nil {
		t.Fatal(err)
	}
	if got, want := strings.Fields(string(out)), []string{"github.com/spf13/cobra"}; !slices.Equal(got, want) {
		t.Errorf("templates are imported by %q, want only %q", got, want)
	}
}
