package backupcmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/server/internal/backup/target"
)

func TestSeriesWithoutFilesIsNotAChoice(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	open := func() (string, error) {
		b := &Source{Config: target.Config{Location: dir}}
		defer b.Close()
		err := b.Open(t.Context(), nil)
		return b.Name, err
	}
	const full = "/full/20261201T100000.104233017Z_r5120_731-9c1d52e07ab3f604.full"
	write("a/muster-backup.txt", "format: 1\nid: 5f0c6e1b9a7d4c32b8e1f4a6d2c90b37\n")
	write("b"+full, "")
	if name, err := open(); name != "b" || err != nil {
		t.Errorf("with one series that has files: %q, %v", name, err)
	}
	write("a"+full, "")
	if name, err := open(); err == nil {
		t.Errorf("chose %q of two series that have files", name)
	}
}
