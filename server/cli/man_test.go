package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

func TestManPages(t *testing.T) {
	dir := t.TempDir()
	if code, _, stderr := runMuster(nil, "man", dir); code != cmdline.ExitOK {
		t.Fatal(stderr)
	}
	for page, want := range map[string]string{
		"muster.1":               `.BR muster\-serve (1)`,
		"muster-serve.1":         `\fB\-\-bcrypt\-cost\fR`,
		"muster-snapshot-save.1": "muster snapshot save FILE",
	} {
		if b, err := os.ReadFile(filepath.Join(dir, page)); !strings.Contains(string(b), want) {
			t.Errorf("%s does not contain %q: %v\n%s", page, want, err, b)
		}
	}
	if got, want := roff(".a\n.b \\n"), "\\&.a\n\\&.b \\en"; got != want {
		t.Errorf("roff returned %q, want %q", got, want)
	}
}
