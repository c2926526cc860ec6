// Command forks runs three failure scenarios on a cluster of real processes on
// this machine. It prints each step, what it observed, and whether the cluster
// split in two or lost data:
//
//	go run ./test/forks muster
//	go run ./test/forks etcd
//
// For etcd it first downloads and builds etcd's Go module, which takes about a
// minute. Both systems run unmodified and with their documented flags. The exit
// code is 0 if every applicable scenario had the right result, 1 if one did not
// or could not be run, and 2 for wrong arguments.
//
// It does not measure performance. docs/internals/robustness.md describes muster's other
// tests.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

const usage = `usage: go run ./test/forks [flags] muster|etcd

`

// options holds the flags and arguments.
type options struct {
	system system
	binary string
	only   string
	json   bool
	logs   bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

func run(ctx context.Context, args []string, out, errOut io.Writer) int {
	o, err := parse(args, errOut)
	if err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(errOut, err)
		}
		return 2
	}
	r, err := playAll(ctx, o, out, errOut)
	if err != nil {
		fmt.Fprintln(errOut, err)
		return 1
	}
	if o.json {
		e := json.NewEncoder(out)
		e.SetIndent("", "  ")
		if err := e.Encode(r); err != nil {
			fmt.Fprintln(errOut, err)
			return 1
		}
	}
	if !r.Right() {
		return 1
	}
	return 0
}

// parse parses the command line. Flags may come before or after the argument "muster" or "etcd".
func parse(args []string, errOut io.Writer) (options, error) {
	var o options
	set := flag.NewFlagSet("forks", flag.ContinueOnError)
	set.SetOutput(errOut)
	set.StringVar(&o.binary, "binary", "", "`path` of a built muster or etcd to use instead of building one")
	set.StringVar(&o.only, "only", "", "run only these scenarios, such as E1,E3")
	set.BoolVar(&o.json, "json", false, "print the report as JSON at the end")
	set.BoolVar(&o.logs, "logs", false, "print the end of every process's log when a scenario fails")
	set.Usage = func() { fmt.Fprint(errOut, usage); set.PrintDefaults() }
	if err := set.Parse(args); err != nil {
		return o, err
	}
	if rest := set.Args(); len(rest) > 0 {
		o.system = system(rest[0])
		if err := set.Parse(rest[1:]); err != nil {
			return o, err
		}
	}
	if o.system != musterSystem && o.system != etcdSystem || set.NArg() > 0 {
		set.Usage()
		return o, errors.New("want one argument: muster or etcd")
	}
	for name := range strings.SplitSeq(o.only, ",") {
		if name != "" && titles[name] == "" {
			return o, fmt.Errorf("there is no scenario %q: choose from E1, E2, E3", name)
		}
	}
	return o, nil
}

// playAll builds the system and runs the selected scenarios.
func playAll(ctx context.Context, o options, out, errOut io.Writer) (*Report, error) {
	sys := o.system
	dir, err := os.MkdirTemp("", "forks-"+string(sys))
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }() // a temporary directory that remains does no harm
	if o.binary == "" {
		fmt.Fprintf(errOut, "building %s\n", sys)
		if o.binary, err = sys.build(ctx, dir); err != nil {
			return nil, fmt.Errorf("build %s: %w", sys, err)
		}
	}
	version, err := sys.version(ctx, o.binary)
	if err != nil {
		return nil, fmt.Errorf("ask %s for its version: %w", o.binary, err)
	}
	words := out
	if o.json {
		words = io.Discard
	}
	r := &Report{System: string(sys), Version: version}
	fmt.Fprintf(words, "%s\n", version)
	for _, name := range []string{"E1", "E2", "E3"} {
		if o.only == "" || strings.Contains(","+o.only+",", ","+name+",") {
			r.Scenarios = append(r.Scenarios, play(ctx, sys, o.binary, name, thorough, words, o.logs))
		}
	}
	fmt.Fprintf(words, "\n%s\n", r.summary())
	return r, ctx.Err()
}
