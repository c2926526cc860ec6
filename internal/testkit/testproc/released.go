package testproc

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
)

// ReleasedCommit is the commit that today's build must stay compatible with.
const ReleasedCommit = "cfc75f0"

// ReleasedMuster returns the path of muster as ReleasedCommit builds it, without
// the race detector. Building takes half a minute of CPU time; the program is
// kept in the user's cache directory, so that it is built once on each machine.
// The test is skipped where the repository's history is not available.
func ReleasedMuster(t testing.TB) string {
	t.Helper()
	requireHistory(t)
	path, err := buildReleased()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// ReleasedFiles writes the files below paths, as they are in ReleasedCommit, to
// the directory dir. The test is skipped where the repository's history is not
// available.
func ReleasedFiles(t testing.TB, dir string, paths ...string) {
	t.Helper()
	requireHistory(t)
	if err := extract(dir, paths...); err != nil {
		t.Fatal(err)
	}
}

func requireHistory(t testing.TB) {
	t.Helper()
	if _, err := git("cat-file", "-e", ReleasedCommit+"^{commit}"); err != nil {
		t.Skipf("needs the repository's history: commit %s is not there: %v", ReleasedCommit, err)
	}
}

var buildReleased = sync.OnceValues(func() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	cache = filepath.Join(cache, "muster-released")
	program := filepath.Join(cache, strings.Join([]string{ReleasedCommit, runtime.Version(), runtime.GOOS, runtime.GOARCH}, "-"))
	if _, err := os.Stat(program); !errors.Is(err, fs.ErrNotExist) {
		return program, err
	}
	if err := os.MkdirAll(cache, 0o700); err != nil {
		return "", err
	}
	source, err := os.MkdirTemp(cache, "source")
	if err != nil {
		return "", err
	}
	defer func() { _ = os.RemoveAll(source) }() // a temporary directory that remains does no harm
	if err := extract(source); err != nil {
		return "", err
	}
	built := filepath.Join(source, "built")
	cmd := exec.Command("go", "build", "-o", built, "./cmd/muster")
	cmd.Dir = source
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build muster of commit %s: %w: %s", ReleasedCommit, err, out)
	}
	return program, os.Rename(built, program) // another test may have built the same
})

// extract writes the files below paths, as of ReleasedCommit, to dir. Without paths it
// writes the whole tree.
func extract(dir string, paths ...string) error {
	top, err := git("rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	archive, err := git(append([]string{"-C", strings.TrimSpace(string(top)), "archive", "--format=tar", ReleasedCommit, "--"}, paths...)...)
	if err != nil {
		return err
	}
	for r := tar.NewReader(bytes.NewReader(archive)); ; {
		h, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg {
			continue
		}
		path := filepath.Join(dir, filepath.FromSlash(h.Name))
		content, err := io.ReadAll(r)
		if err == nil {
			err = os.MkdirAll(filepath.Dir(path), 0o755)
		}
		if err == nil {
			err = os.WriteFile(path, content, h.FileInfo().Mode().Perm())
		}
		if err != nil {
			return err
		}
	}
}

func git(args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("git", args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(stderr.String()))
	}
	return out, err
}
