package system

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Root returns the repository's root directory. The calling test must be in a directory
// directly below test/etcd.
func Root() string {
	root, err := filepath.Abs("../../..")
	if err != nil {
		panic(err)
	}
	return root
}

// built maps the name of each program that this process has built to its path.
var built sync.Map

// Build compiles the main package pkg to bin/compat-<name> in the repository, and returns
// the binary's path. An up-to-date binary is reused. The module argument is the directory
// to build in, relative to the repository's root. A file lock serialises concurrent builds.
func Build(name, module, pkg string) (string, error) {
	if out, ok := built.Load(name); ok {
		return out.(string), nil // even an up-to-date build takes a second
	}
	bin := filepath.Join(Root(), "bin")
	if err := os.MkdirAll(bin, 0o755); err != nil {
		return "", err
	}
	unlock, err := lock(filepath.Join(bin, ".compat.lock"))
	if err != nil {
		return "", err
	}
	defer unlock()
	out := filepath.Join(bin, "compat-"+name)
	if err := testproc.Build(context.Background(), filepath.Join(Root(), module), out, pkg); err != nil {
		return "", err
	}
	built.Store(name, out)
	return out, nil
}

func lock(name string) (unlock func(), err error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", name, err), f.Close())
	}
	return func() { _ = f.Close() }, nil // closing gives the lock up
}
