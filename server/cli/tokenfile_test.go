//go:build unix

package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
)

func TestTokenIsNotPrintedToAFileThatAllCanRead(t *testing.T) {
	t.Parallel()
	for before, want := range map[fs.FileMode]fs.FileMode{0o644: 0o600, 0o664: 0o600, 0o640: 0o640} {
		f, err := os.Create(filepath.Join(t.TempDir(), "token"))
		if err = errors.Join(err, f.Chmod(before)); err != nil {
			t.Fatal(err)
		}
		var stderr strings.Builder
		code := run(&cmdline.Process{Out: f, Err: &stderr}, []string{"token", "new"})
		info, statErr := f.Stat()
		_, err = config.ReadToken(f.Name())
		if err = errors.Join(err, statErr, f.Close()); err != nil || code != cmdline.ExitOK || stderr.Len() > 0 {
			t.Fatalf("exit %d, %v, %s", code, err, &stderr)
		}
		if info.Mode() != want {
			t.Errorf("the mode %v became %v, want %v", before, info.Mode(), want)
		}
	}
}
