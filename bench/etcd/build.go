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

// buildEtcd builds etcd in a module of its own, with exactly the dependencies of its release.
func buildEtcd(ctx context.Context, module, out string) error {
	return testproc.Build(ctx, module, out, "go.etcd.io/etcd/server/v3")
}

// build builds the programs that were not given as flags.
func (s *settings) build(ctx context.Context, dir string) error {
	list := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/musterhq/muster/bench")
	list.Stderr = os.Stderr
	root, err := list.Output()
	if err != nil {
		return fmt.Errorf("find the bench module; run this inside bench/: %w", err)
	}
	for _, name := range s.systems {
		if s.binaries[name] != "" {
			continue
		}
		sys, err := systemOf(name)
		if err != nil {
			return err
		}
		fmt.Fprintf(os.Stderr, "building %s\n", name)
		out := filepath.Join(dir, name)
		if err := sys.build(ctx, filepath.Join(strings.TrimSpace(string(root)), sys.module), out); err != nil {
			return err
		}
		s.binaries[name] = out
	}
	return nil
}
