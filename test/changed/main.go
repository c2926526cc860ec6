// Changed picks the checks for the files that a branch changes, and runs them. It also runs the gate of a release.
//
// Usage:
//
//	go run ./test/changed [-n] [-base COMMIT] [FILE...]
//	go run ./test/changed -gate [-n] [STEP...]
//
// Without arguments, it takes the files that differ from the merge base with main, whether they are committed or not.
// It tests and lints their packages, tests the packages that import those, and runs the tests that name a changed
// page. The table in rules.go adds further checks. A file that no package or rule covers selects `make check`.
//
// With -gate, it runs the steps of gate.go that this commit has not yet passed, or the named steps. It records each
// pass in bin/gate, unless the tree has uncommitted changes.
//
// A check that lacks root or a program of .ci/install is reported as not run. In the gate, or if the environment
// variable CI is set, such a check fails. The exit code is 1 if a check failed, and 2 if no checks could be picked.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
)

var errFailed = errors.New("a check failed")

type options struct {
	base         string
	dryRun       bool
	needsInstall bool
	gate         bool
	args         []string // files, or steps of the gate
}

func main() {
	var o options
	flag.StringVar(&o.base, "base", "", "compare with the merge base with this `commit` (default main, or origin/main)")
	flag.BoolVar(&o.dryRun, "n", false, "only list the checks")
	flag.BoolVar(&o.needsInstall, "needs-install", false, "only print whether a check uses .ci/install: true or false")
	flag.BoolVar(&o.gate, "gate", false, "run the gate of a release; the arguments name its steps")
	flag.Parse()
	o.args = flag.Args()
	if err := run(os.Stdout, o); errors.Is(err, errFailed) {
		os.Exit(1)
	} else if err != nil {
		fmt.Fprintln(os.Stderr, "changed:", err)
		os.Exit(2)
	}
}

func run(out io.Writer, o options) error {
	root, err := gitLine(".", "rev-parse", "--show-toplevel")
	if err != nil {
		return err
	}
	r := runner{out: out, dir: root, isRoot: os.Geteuid() == 0, strict: os.Getenv("CI") != ""}
	if o.gate {
		return runGate(r, gate, o)
	}
	var files []string
	switch {
	case len(o.args) == 0:
		files, err = changedFiles(root, o.base)
	case o.base != "":
		err = errors.New("give either -base or files")
	default:
		files, err = namedFiles(o.args)
	}
	if err != nil {
		return err
	}
	t, err := readTree(root)
	if err != nil {
		return err
	}
	p := pick(t, files)
	switch {
	case o.needsInstall:
		fmt.Fprintln(out, slices.ContainsFunc(p.steps, func(s step) bool { return s.programs != "" }))
	case len(files) == 0:
		fmt.Fprintln(out, "No file has changed.")
	case o.dryRun:
		for _, s := range p.steps {
			fmt.Fprintf(out, "%s\n\tfor %s\n", s.check, s.cause)
		}
	default:
		err = r.runAll(p.steps)
	}
	if !o.needsInstall {
		for _, text := range p.reminders {
			fmt.Fprintln(out, "Reminder:", text)
		}
	}
	return err
}
