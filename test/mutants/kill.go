package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// outcome is the result of running one check (a go test or a simulation) against a mutant.
type outcome struct {
	layer  string
	killed bool
	by     string // the test or seed that failed; or an error
	took   time.Duration
}

// try runs the mutant's checks in order until a check fails, which kills the mutant, and
// returns only that check's outcome. If no check fails, or if opt.all is set, try runs
// every check and returns all outcomes.
func (m *mutant) try(ctx context.Context, opt options) []outcome {
	dir, err := os.MkdirTemp("", "mutant-")
	if err != nil {
		return []outcome{{layer: "-", by: err.Error()}}
	}
	defer func() { _ = os.RemoveAll(dir) }() // a temporary directory that remains does no harm
	overlay, err := m.overlay(dir)
	if err != nil {
		return []outcome{{layer: "-", by: err.Error()}}
	}
	var out []outcome
	for _, k := range m.killers {
		begun := time.Now()
		o := outcome{layer: k.layer}
		o.by, err = k.run(ctx, dir, overlay, opt.verbose)
		o.killed, o.took = err == nil, time.Since(begun)
		if err != nil {
			o.by = err.Error()
		}
		if o.killed && !opt.all {
			return []outcome{o}
		}
		out = append(out, o)
	}
	return out
}

// overlay writes the mutated source files to dir, and returns the path of a JSON file that
// lists them for go build -overlay.
func (m *mutant) overlay(dir string) (string, error) {
	root, err := os.Getwd()
	if err != nil {
		return "", err
	}
	files, err := m.apply(root)
	if err != nil {
		return "", err
	}
	var o struct{ Replace map[string]string }
	o.Replace = map[string]string{}
	for file, text := range files {
		name := filepath.Join(dir, strconv.Itoa(len(o.Replace))+".go")
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			return "", err
		}
		o.Replace[filepath.Join(root, file)] = name
	}
	b, err := json.Marshal(o)
	if err != nil {
		return "", err
	}
	name := filepath.Join(dir, "overlay.json")
	return name, os.WriteFile(name, b, 0o600)
}

var errSurvived = errors.New("SURVIVED")

// run runs the check k on the mutated code and returns the name of the failing test or
// seed. It returns errSurvived if the check passed, and another error if the check could
// not run.
func (k killer) run(ctx context.Context, dir, overlay string, verbose bool) (by string, err error) {
	if k.layer == "sim" {
		return k.simulate(ctx, dir, overlay, verbose)
	}
	// Pass the overlay in GOFLAGS, so that it also applies to the programs that a test builds.
	flags, err := exec.CommandContext(ctx, "go", "env", "GOFLAGS").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	env := []string{fmt.Sprintf("GOFLAGS=%s '-overlay=%s'", bytes.TrimSpace(flags), overlay)}
	args := []string{"test", "-json", "-count=1", "-failfast", "-vet=off", "-timeout=4m"}
	if _, err := os.Stat(filepath.Join(k.args[0], "go.mod")); err == nil { // the package is the root of a module
		args = slices.Concat([]string{"-C", k.args[0]}, args, k.args[1:])
	} else {
		args = append(args, k.args...)
	}
	out, _ := execute(ctx, verbose, env, "go", args...)
	r := readTests(out)
	switch {
	case r.build != "":
		return "", fmt.Errorf("does not compile: %s", r.build)
	case r.ran == 0:
		return "", fmt.Errorf("no test was run: %s", lastLine(out))
	case r.timedOut && k.hangs:
		return "hangs in " + r.failed, nil
	case r.timedOut:
		return "", fmt.Errorf("timed out in %s, which is not what should kill it", r.failed)
	case r.failed == "":
		return "", fmt.Errorf("%w %s", errSurvived, strings.Join(k.args, " "))
	}
	return clip(r.failed), nil
}

// tests summarizes the output of go test -json.
type tests struct {
	build    string // errors of the compiler
	ran      int
	failed   string // the first failed test; without one, the panic or the package
	timedOut bool
}

func readTests(out []byte) (r tests) {
	var build strings.Builder
	pkg, panicked := "", ""
	for line := range bytes.Lines(out) {
		var e struct{ Action, Package, Test, Output string }
		if json.Unmarshal(line, &e) != nil {
			continue
		}
		switch e.Action {
		case "build-output":
			build.WriteString(e.Output)
		case "run":
			r.ran++
		case "output":
			if strings.HasPrefix(e.Output, "panic: ") && panicked == "" {
				panicked = strings.TrimSpace(e.Output)
				r.timedOut = strings.HasPrefix(panicked, "panic: test timed out after")
			}
		case "fail":
			if e.Test == "" {
				pkg = e.Package
			} else if r.failed == "" {
				r.failed = e.Test
			}
		}
	}
	r.build = strings.Join(strings.Fields(build.String()), " ")
	if r.failed == "" && pkg != "" {
		r.failed = cmp.Or(panicked, pkg)
	}
	return r
}

// simFailed matches the line that cmd/mustersim prints for a failed seed.
var simFailed = regexp.MustCompile(`(?m)\bFAIL seed (\d+): (.*)$`)

// simulate runs the simulator on the mutated code, for as many seeds as k specifies, and
// describes the seed that failed. It uses a single process, so that the result is
// reproducible.
func (k killer) simulate(ctx context.Context, dir, overlay string, verbose bool) (by string, err error) {
	sim := filepath.Join(dir, "mustersim")
	if out, err := execute(ctx, verbose, nil, "go", "build", "-overlay="+overlay, "-o", sim, "./cmd/mustersim"); err != nil {
		return "", fmt.Errorf("does not compile: %s", strings.Join(strings.Fields(string(out)), " "))
	}
	out, err := execute(ctx, verbose, nil, sim, append([]string{"-procs", "1", "-shrink", "0", "-seeds"}, k.args...)...)
	if err == nil {
		return "", fmt.Errorf("%w %s seeds", errSurvived, k.args[0])
	}
	failed := simFailed.FindSubmatch(out)
	if failed == nil {
		return "", fmt.Errorf("the simulator failed without a seed: %s", lastLine(out))
	}
	return clip(fmt.Sprintf("%s seeds: %s", failed[1], failed[2])), nil
}

// width is the width of the report's column that names the failed test.
const width = 56

func clip(s string) string { return s[:min(len(s), width)] }

// execute runs a command with the additional variables env, and returns everything that it prints.
func execute(ctx context.Context, verbose bool, env []string, name string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = slices.Concat(os.Environ(), env, []string{depth.Variable + "=1"}) // many mutants show only at full depth
	var out bytes.Buffer
	cmd.Stdout = &out
	if verbose {
		cmd.Stdout = io.MultiWriter(&out, os.Stderr)
	}
	cmd.Stderr = cmd.Stdout
	err := cmd.Run()
	return out.Bytes(), err
}

func lastLine(out []byte) string {
	out = bytes.TrimSpace(out)
	return string(out[bytes.LastIndexByte(out, '\n')+1:])
}
