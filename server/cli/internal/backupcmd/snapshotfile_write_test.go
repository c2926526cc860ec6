package backupcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Both commands would write to the same temporary file, and the resulting snapshot would be damaged.
func TestASecondSaveToTheSameFileIsRefused(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "s.db")
	err := writeWhole(file, func(part string) error {
		err := os.WriteFile(part, []byte("first"), 0o600)
		second := writeWhole(file, func(part string) error { return os.WriteFile(part, []byte("second"), 0o600) })
		if !strings.Contains(fmt.Sprint(second), "another command is writing") {
			t.Errorf("the second save returned %v", second)
		}
		return err
	})
	content, _ := os.ReadFile(file)
	if entries, _ := os.ReadDir(dir); err != nil || string(content) != "first" || len(entries) != 1 {
		t.Errorf("error %v, content %q, files %v", err, content, entries)
	}
}
