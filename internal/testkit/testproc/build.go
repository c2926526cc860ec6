package testproc

import (
	"context"
	"fmt"
	"os/exec"
	"strings"

	"github.com/musterhq/muster/internal/testkit/race"
)

// Build runs go build in dir for the main package pkg, and writes the program
// to the absolute path out. It turns the race detector on if the calling
// program has it.
func Build(ctx context.Context, dir, out, pkg string, flags ...string) error {
	args := append([]string{"build", "-ldflags=-w", "-o", out}, flags...) // linking without debug information is faster
	if race.Enabled {
		args = append(args, "-race")
	}
	cmd := exec.CommandContext(ctx, "go", append(args, pkg)...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w: %s", pkg, err, strings.TrimSpace(string(output)))
	}
	return nil
}
