package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// A check is a command that must succeed.
type check struct {
	dir      string   // the working directory, relative to the repository's root
	args     []string // the arguments of env(1): any NAME=value, and then the command
	root     bool     // whether the check needs root
	programs string   // the programs of .ci/install that it needs, separated by spaces
	optional bool     // whether a part of it runs without those programs, which suffices unless the run is strict
	inFull   bool     // whether `make check` includes it
}

// String returns the check as a command for a shell.
func (c check) String() string {
	var words []string
	for _, arg := range c.args {
		words = append(words, quote(arg))
	}
	line := strings.Join(words, " ")
	if c.dir != "" && c.dir != "." {
		return fmt.Sprintf("(cd %s && %s)", quote(c.dir), line)
	}
	return line
}

var plainWord = regexp.MustCompile(`^[\w./=-]+$`)

func quote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.NewReplacer("'", `'\''`, "\n", `'$'\n''`).Replace(word) + "'"
}

type runner struct {
	out    io.Writer
	dir    string // the repository's root
	isRoot bool
	strict bool     // whether a check that can't run fails
	env    []string // the environment of each check; nil: that of this process

	// finished, if not nil, is called after each check that has run. If it returns an error, the check fails.
	finished func(c check, passed bool) error
}

// runAll runs all steps, even after a failure, and prints a summary. It returns errFailed if a step failed.
// SIGTERM ends the running step, and runAll then returns at once.
func (r runner) runAll(steps []step) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var summary strings.Builder
	count := map[string]int{}
	for _, s := range steps {
		fmt.Fprintf(r.out, "=== %s\n\tfor %s\n", s.check, s.cause)
		began, result, detail := time.Now(), "ok", ""
		if missing := r.missing(s.check); missing != "" {
			result, detail = "not run", ": needs "+missing
			if r.strict {
				result = "FAILED"
			}
		} else if err := r.run(ctx, s.check); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			result, detail = "FAILED", ": "+err.Error()
		}
		count[result]++
		line := s.String()
		if len(line) > 100 {
			line = fmt.Sprintf("%.97s...", line)
		}
		fmt.Fprintf(&summary, "%-7s %7s  %s%s\n", result, time.Since(began).Round(time.Second), line, detail)
	}
	fmt.Fprintf(r.out, "\n%s%d passed, %d failed, %d not run\n", &summary, count["ok"], count["FAILED"], count["not run"])
	if count["FAILED"] > 0 {
		return errFailed
	}
	return nil
}

// tools returns the directory into which .ci/install puts programs.
func (r runner) tools() string { return filepath.Join(r.dir, "bin", "tools", "bin") }

// missing describes what this machine lacks to run c, or returns "".
func (r runner) missing(c check) string {
	if c.root && !r.isRoot {
		return "root"
	}
	if c.optional && !r.strict {
		return ""
	}
	for program := range strings.FieldsSeq(c.programs) {
		_, pathErr := exec.LookPath(program)
		if _, err := exec.LookPath(filepath.Join(r.tools(), program)); err != nil && pathErr != nil {
			return program + ", which .ci/install installs"
		}
	}
	return ""
}

func (r runner) run(ctx context.Context, c check) error {
	cmd := exec.CommandContext(ctx, "env", c.args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // make passes it on
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = filepath.Join(r.dir, c.dir), r.env, r.out, r.out
	cmd.Env = append(cmd.Environ(), "PATH="+r.tools()+string(os.PathListSeparator)+os.Getenv("PATH"))
	err := cmd.Run()
	if r.finished != nil {
		err = errors.Join(err, r.finished(c, err == nil))
	}
	return err
}
