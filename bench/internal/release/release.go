// Package release builds muster as a release does, so that the benchmarks measure the
// program that users run. A build with cgo, for example, allocates Pebble's cache differently.
package release

import (
	"context"
	"fmt"
	"os"
	"os/exec"
)

// These are the settings of .goreleaser.yaml and tools/release/build, without the linker
// flags that only set the commit and the date. A test compares them with those files.
const (
	mainPackage = "./cmd/muster"
	linkerFlags = "-s -w"
	cgoEnabled  = "0"
	goFlags     = "-trimpath -tags=grpcnotrace -buildvcs=false"
)

// Build builds muster in root, the directory of its module, and writes the program to the
// absolute path out.
func Build(ctx context.Context, root, out string) error {
	cmd := exec.CommandContext(ctx, "go", "build", "-ldflags", linkerFlags, "-o", out, mainPackage)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CGO_ENABLED="+cgoEnabled, "GOFLAGS="+goFlags)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build muster: %w: %s", err, output)
	}
	return nil
}
