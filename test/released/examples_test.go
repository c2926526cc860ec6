package released

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// The example programs of the last release compile with today's library. Three
// processes of the counter form a cluster, and each reads what all of them have
// counted.
func TestReleasedExamples(t *testing.T) {
	depth.Slow(t)
	source := t.TempDir()
	testproc.LastRelease.Files(t, source, "examples")
	all, err := filepath.Glob(filepath.Join(source, "examples", "*"))
	if err != nil {
		t.Fatal(err)
	}
	programs := map[string]string{}
	for _, dir := range all {
		programs[filepath.Base(dir)] = compile(t, dir)
	}
	runCounter(t, programs["counter"])
}

func runCounter(t *testing.T, program string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := testproc.Founders(t, 3, testproc.Config{Program: program})
	for _, m := range c.Members {
		if err := m.Run("-dir", m.Dir, "-http", m.Client, "-peer", m.Peer, "-seeds", testproc.Seeds(c.Members)); err != nil {
			t.Fatal(err)
		}
	}
	clients := c.Endpoints()
	await := func(method, addr, want string) {
		t.Helper()
		err := c.Await(ctx, func() error {
			r, err := http.NewRequestWithContext(ctx, method, "http://"+addr, http.NoBody)
			if err != nil {
				return err
			}
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if b, err := io.ReadAll(resp.Body); err != nil || strings.TrimSpace(string(b)) != want {
				return fmt.Errorf("%s %s: %q (%w), want %s", method, addr, b, err, want)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, addr := range clients {
		await(http.MethodGet, addr, "0") // so that no POST fails and is sent again
	}
	for i, addr := range clients {
		await(http.MethodPost, addr, fmt.Sprint(i+1))
	}
	for _, addr := range clients {
		await(http.MethodGet, addr, "3")
	}
	for _, p := range c.Members {
		if err := p.Stop(30 * time.Second); err != nil || p.ExitCode() != 0 {
			t.Errorf("exit code %d, %v", p.ExitCode(), err)
		}
	}
}

// compile builds the program in dir as a package of this module, without its
// tests, which may import packages that are internal.
func compile(t *testing.T, dir string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	place, err := filepath.Abs("example") // exists in the overlay alone
	if err != nil {
		t.Fatal(err)
	}
	replace := map[string]string{}
	for _, f := range files {
		if !strings.HasSuffix(f, "_test.go") {
			replace[filepath.Join(place, filepath.Base(f))] = f
		}
	}
	program := filepath.Join(t.TempDir(), filepath.Base(dir))
	if err := testproc.Build(t.Context(), ".", program, "./example", "-overlay", writeOverlay(t, replace)); err != nil {
		t.Fatal(err)
	}
	return program
}

// writeOverlay returns a file for the go command's flag -overlay. Replacing a path by "" hides that file.
func writeOverlay(t *testing.T, replace map[string]string) string {
	t.Helper()
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "overlay.json")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
