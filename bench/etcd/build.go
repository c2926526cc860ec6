package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/internal/testkit/testproc"
)

const etcdModule = "etcdserver"

// buildFunc builds a program in the directory module, and writes it to the absolute path out.
type buildFunc = func(ctx context.Context, module, out string) error

// buildEtcd builds etcd in a module of its own, with exactly the dependencies of its release.
func buildEtcd(ctx context.Context, module, out string) error {
	return testproc.Build(ctx, module, out, "go.etcd.io/etcd/server/v3")
}

func buildEtcdutl(ctx context.Context, module, out string) error {
	return testproc.Build(ctx, module, out, "go.etcd.io/etcd/etcdutl/v3")
}

// build compiles each server whose binary was not specified by a flag.
func (s settings) build(ctx context.Context, dir string) error {
	for _, name := range s.systems {
		sys, err := systemOf(name)
		if err != nil {
			return err
		}
		if err := s.buildProgram(ctx, dir, name, sys.module, sys.build); err != nil {
			return err
		}
	}
	return nil
}

// buildProgram builds a program into dir and adds it to s.binaries, unless it was given as a flag.
func (s settings) buildProgram(ctx context.Context, dir, name, module string, build buildFunc) error {
	if s.binaries[name] != "" {
		return nil
	}
	list := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/musterhq/muster/bench")
	list.Stderr = os.Stderr
	root, err := list.Output()
	if err != nil {
		return fmt.Errorf("find the bench module; run this inside bench/: %w", err)
	}
	fmt.Fprintf(os.Stderr, "building %s\n", name)
	s.binaries[name] = filepath.Join(dir, name)
	return build(ctx, filepath.Join(strings.TrimSpace(string(root)), module), s.binaries[name])
}
