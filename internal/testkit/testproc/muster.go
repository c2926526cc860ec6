package testproc

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/race"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
)

// programs is the directory that holds the built muster binary. It is set while RunTests runs.
var programs string

// RunTests runs the tests of a package that uses Muster and returns the exit
// code. TestMain calls it. Unless -parallel is given, more tests run at once than
// there are cores, because they mostly wait.
func RunTests(m *testing.M) int {
	perCore := depth.Pick(4, 2) // a real disk keeps up with fewer
	if race.Enabled {
		perCore = 2
	}
	_ = flag.Set("test.parallel", fmt.Sprint(perCore*runtime.GOMAXPROCS(0))) // m.Run parses the command line afterwards
	ramdisk.Use()
	dir, err := os.MkdirTemp("", "testproc")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer func() { _ = os.RemoveAll(dir) }() // a temporary directory that remains does no harm
	programs = dir
	return m.Run()
}

// Muster returns the path of a muster built from this source tree. The calling
// test must be in a directory two levels below the module's root. The first
// call builds the program, with the race detector if the test has it.
func Muster(t testing.TB) string {
	t.Helper()
	if err := buildMuster(); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(programs, "muster")
}

// buildMuster builds cmd/muster once. The test cache tracks only files that a test reads or imports, so it would miss
// changes to the program. buildMuster therefore reads the sources under server/, and tests that call Muster import
// package server to cover its dependencies.
var buildMuster = sync.OnceValue(func() error {
	err := filepath.WalkDir("../../server", func(path string, _ os.DirEntry, err error) error {
		if err == nil && filepath.Ext(path) == ".go" {
			_, err = os.ReadFile(path)
		}
		return err
	})
	if err != nil {
		return err
	}
	return Build(context.Background(), ".", filepath.Join(programs, "muster"), "../../cmd/muster")
})
