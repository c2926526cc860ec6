package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// faultPrograms are the programs with which tests cut networks, and fill or stall disks.
const faultPrograms = "ip mount strace"

// gate lists the steps that a commit must pass before it is released. Each step is named after its make target, and
// runs at full depth.
var gate = []check{
	// The first tier.
	command("make lint"),
	asRoot("make test", faultPrograms),
	asRoot("make race", faultPrograms),
	command("make sim"),
	command("make compat"),
	command("make hashicorp-test"),
	command("make containers-test"),

	// The second tier.
	command("make module"),
	command("make explore"),
	command("make advice"),
	command("make fuzz"),
	command("make mutants"),
	command("make bench-test"),
	command("make compat-releases"),
	{args: []string{"make", "comparison"}, programs: "kube-apiserver", optional: true},
	command("make lint-kubernetes"),
	installed("make compat-kubernetes", "kube-apiserver"),
	command("make compat-apiserver"),
	asRoot("make kubeadm-test", "kubeadm containerd"),
	asRoot("make chart-test", "helm kubectl kube-apiserver"),
	asRoot("make controlplane-test", "kube-apiserver"),
	asRoot("make release-test", "goreleaser syft helm podman systemd-nspawn rpm"),
	installed("make monitoring-test", "prometheus promtool"),
	installed("make console-test", "npm chromium"),
	installed("make backup-test", "rclone weed"),
	installed("make arm-test", "qemu-arm"),
	installed("make bench-result-soak", "kube-apiserver"), // `make bench-results` publishes this run, and doesn't repeat it
}

// includedInGate lists the make targets that the gate doesn't run separately, because its steps for the first tier
// already run the same tests.
var includedInGate = []check{
	asRoot("make check", faultPrograms),
	command("make virtual-drill"),
	command("make crash"),
}

// target returns the make target of a step of the gate.
func (c check) target() string { return c.args[1] }

func findTarget(checks []check, target string) int {
	return slices.IndexFunc(checks, func(c check) bool { return c.target() == target })
}

// gateTargets are all make targets whose tests the gate runs.
var gateTargets = slices.Concat(gate, includedInGate)

// secondTier returns a check that runs one of gateTargets at the quick depth, with the given arguments for make.
func secondTier(target string, args ...string) check {
	c := gateTargets[findTarget(gateTargets, target)]
	c.args = slices.Concat(c.args, args)
	return c
}

// gateEnvironment returns the environment of the gate's steps. It lacks the variables that let a make target do less or
// ignore errors, because such a run must not be recorded as a pass.
func gateEnvironment() []string {
	removed := strings.Fields("MAKEFLAGS GNUMAKEFLAGS SEEDS FUZZ FUZZTIME DRILL COMPARISON KUBERNETES APISERVER QUICK BENCH")
	env := slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains(removed, name)
	})
	// Without these variables, a test that lacks root or a client program is skipped.
	return append(env, "MUSTER_REQUIRE_ROOT_TESTS=1", "MUSTER_REQUIRE_CLIENTS=1")
}

// runGate runs the steps that o names. If o names none, it runs all steps that have not yet passed for this commit.
// A step that can't run fails.
func runGate(r runner, all []check, o options) error {
	if shallow, _ := gitLine(r.dir, "rev-parse", "--is-shallow-repository"); shallow == "true" && !o.dryRun {
		return errors.New("the gate builds the last release, and so needs the history: run git fetch --unshallow")
	}
	for _, name := range o.args {
		if findTarget(all, name) < 0 {
			return fmt.Errorf("the gate has no step %s; `make gate GATE=-n` lists the steps", name)
		}
	}
	commit, err := cleanCommit(r.dir)
	if err != nil {
		return err
	}
	rec := record{r.dir, commit}
	r.strict, r.env = true, gateEnvironment()
	var steps []step
	for _, c := range all {
		name := c.target()
		c.args = append(slices.Clone(c.args), "TEST_DEEP=1")
		switch {
		case o.dryRun:
			fmt.Fprintf(r.out, "%-18s %-8s %s\n", name, rec.state(name), c)
		case slices.Contains(o.args, name), len(o.args) == 0 && !rec.has(name):
			steps = append(steps, step{c, "the gate"})
		}
	}
	if o.dryRun {
		return nil
	}
	r.finished = rec.update
	err = r.runAll(steps)
	if commit == "" {
		fmt.Fprintln(r.out, "The tree has uncommitted changes, so no result was recorded.")
	} else {
		pending := slices.DeleteFunc(slices.Clone(all), func(c check) bool { return rec.has(c.target()) })
		fmt.Fprintf(r.out, "Commit %.8s has passed %d of %d steps.\n", commit, len(all)-len(pending), len(all))
	}
	return err
}

// A record holds the steps of the gate that a commit has passed, as one empty file for each step.
type record struct {
	root   string
	commit string // empty if the tree has uncommitted changes; such a record stays empty
}

func (r record) file(name string) string { return filepath.Join(r.root, "bin", "gate", r.commit, name) }

func (r record) has(name string) bool {
	_, err := os.Stat(r.file(name))
	return r.commit != "" && err == nil
}

func (r record) state(name string) string {
	if r.has(name) {
		return "passed"
	}
	return "pending"
}

// update records the result of a step. It returns an error if the tree no longer equals the commit, because the step
// may then have checked other files.
func (r record) update(c check, passed bool) error {
	if r.commit == "" {
		return nil
	}
	file := r.file(c.target())
	if !passed {
		return os.RemoveAll(file)
	}
	if now, err := cleanCommit(r.root); err != nil {
		return err
	} else if now != r.commit {
		return errors.New("the tree has changed since the gate started")
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, nil, 0o644)
}
