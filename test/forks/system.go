package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

// system is a program that the scenarios can run.
type system string

const (
	musterSystem system = "muster" // built from this source tree
	etcdSystem   system = "etcd"   // with the flags that its documentation gives for a static cluster
)

// The etcd release to test. It is built in a separate module, so that it uses its own dependency versions.
const (
	etcdModule  = "go.etcd.io/etcd/server/v3"
	etcdVersion = "v3.7.3"
)

// build builds the program in dir and returns its path.
func (s system) build(ctx context.Context, dir string) (string, error) {
	binary := filepath.Join(dir, string(s))
	if s == musterSystem {
		return binary, testproc.Build(ctx, ".", binary, "github.com/musterhq/muster/cmd/muster")
	}
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module etcd.build\n\ngo 1.27.0\n"), 0o644); err != nil {
		return "", err
	}
	if _, err := command(ctx, dir, "go", "get", "-tool", etcdModule+"@"+etcdVersion); err != nil {
		return "", err
	}
	return binary, testproc.Build(ctx, dir, binary, etcdModule)
}

func (s system) version(ctx context.Context, binary string) (string, error) {
	arg := "version"
	if s == etcdSystem {
		arg = "--version"
	}
	out, err := command(ctx, ".", binary, arg)
	first, _, _ := strings.Cut(out, "\n")
	return first, err
}

func (s system) kind() testproc.Kind {
	if s == etcdSystem {
		return testproc.KindEtcd
	}
	return testproc.KindMuster
}

// command runs a program in dir and returns its output.
func command(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, strings.TrimSpace(errs.String()))
	}
	return strings.TrimSpace(out.String()), nil
}
