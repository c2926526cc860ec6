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

// Release is the commit of a release.
type Release string

// These are the published releases. Tests open the data of each, and run the program of [LastRelease].
const (
	V01 Release = "cfc75f0"  // 0.1.0
	V02 Release = "1e92715"  // 0.2.0
	V03 Release = "a3e23442" // 0.3.0
	V04 Release = "cba57176" // 0.4.0
	V05 Release = "0235ff49" // 0.5.0
	V06 Release = "bc3079b5" // 0.6.0
)

// LastRelease is the newest of [Releases].
const LastRelease = V06

// Releases lists all releases, oldest first.
var Releases = []Release{V01, V02, V03, V04, V05, V06}

// Muster builds the muster binary of release r, without the race detector, and returns its path. A build takes 30
// seconds of CPU time, so the binary is kept in the user's cache directory. Muster skips the test if the Git history is
// unavailable.
func (r Release) Muster(t testing.TB) string {
	t.Helper()
	r.requireSource(t)
	path, err := r.build()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Files extracts the release's version of the given paths into dir. It skips the test as [Release.Muster] does.
func (r Release) Files(t testing.TB, dir string, paths ...string) {
	t.Helper()
	r.requireSource(t)
	if err := r.extract(dir, paths...); err != nil {
		t.Fatal(err)
	}
}

func (r Release) requireSource(t testing.TB) {
	t.Helper()
	if _, err := git("cat-file", "-e", string(r)+"^{commit}"); err != nil {
		t.Skipf("needs the repository's history: commit %s is not there: %v", r, err)
	}
}

// buildingRelease keeps parallel tests from building the same release twice.
var buildingRelease sync.Mutex

func (r Release) build() (string, error) {
	buildingRelease.Lock()
	defer buildingRelease.Unlock()
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	cache = filepath.Join(cache, "muster-released")
	program := filepath.Join(cache, strings.Join([]string{string(r), runtime.Version(), runtime.GOOS, runtime.GOARCH}, "-"))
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
	if err := r.extract(source); err != nil {
		return "", err
	}
	built := filepath.Join(source, "built")
	cmd := exec.Command("go", "build", "-ldflags=-w", "-o", built, "./cmd/muster")
	cmd.Dir = source
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build muster of commit %s: %w: %s", r, err, out)
	}
	return program, os.Rename(built, program) // another test may have built the same
}

// extract copies the given paths from the release's source tree to dir. With no paths, it copies the whole tree.
func (r Release) extract(dir string, paths ...string) error {
	top, err := git("rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	archive, err := git(append([]string{"-C", strings.TrimSpace(string(top)), "archive", "--format=tar", string(r), "--"}, paths...)...)
	if err != nil {
		return err
	}
	for files := tar.NewReader(bytes.NewReader(archive)); ; {
		h, err := files.Next()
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
		content, err := io.ReadAll(files)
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
