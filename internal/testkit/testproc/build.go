package testproc

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/internal/testkit/race"
)

// Build builds the main package pkg in dir, and writes the program to the absolute path out. It turns the race
// detector on if the calling program has it. The program has no debug information, and doesn't know its commit.
func Build(ctx context.Context, dir, out, pkg string, flags ...string) error {
	if err := os.MkdirAll(filepath.Dir(out), 0o755); err != nil {
		return err
	}
	// Unlike go build, go run keeps the linked program in the build cache, so that all test packages share one link.
	// With -exec, it calls cp with the program's path and arguments.
	args := append([]string{"run", "-exec=cp"}, flags...)
	if race.Enabled {
		args = append(args, "-race")
	}
	copied := out + "." + rand.Text() // another test may be building or running the same program
	cmd := exec.CommandContext(ctx, "go", append(args, pkg, copied)...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w: %s", pkg, err, strings.TrimSpace(string(output)))
	}
	return os.Rename(copied, out)
}
