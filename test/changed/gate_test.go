package main

import (
	"strings"
	"testing"
)

// A check that only a rule names could be broken in a release.
func TestGateHasEveryTargetOfTheRules(t *testing.T) {
	for _, r := range rules {
		for _, c := range r.run {
			if c.args[0] == "make" && findTarget(gateTargets, strings.TrimSuffix(c.target(), "-fast")) < 0 {
				t.Errorf("the gate has no step for %s", c)
			}
		}
	}
}

func TestGateResumesOnlyForTheSameCommit(t *testing.T) {
	newRepository(t)
	shell(t, `echo bin >>.gitignore; git commit -am ignore; mkdir bin
		printf '%s\n' 'echo "ran $1 $2"' '[ ! -e bin/fail-$1 ] || exit 1' '[ ! -e bin/edit ] || echo >>old' >bin/step
		chmod +x bin/step`)
	steps := []check{command("bin/step a"), command("bin/step b")}
	try := func(script string, o options, ok bool, want ...string) {
		t.Helper()
		shell(t, script)
		var out strings.Builder
		if err := runGate(runner{out: &out, dir: "."}, steps, o); (err == nil) != ok {
			t.Errorf("after %q: got error %v:\n%s", script, err, &out)
		}
		for _, w := range want {
			if text, absent := strings.CutPrefix(w, "!"); strings.Contains(out.String(), text) == absent {
				t.Errorf("after %q: the output does not satisfy %q:\n%s", script, w, &out)
			}
		}
	}
	all, onlyA := options{}, options{args: []string{"a"}}
	try("touch bin/fail-b", all, false, "ran a TEST_DEEP=1", "ran b TEST_DEEP=1", "passed 1 of 2")
	try("", options{dryRun: true}, true, "passed   bin/step a", "pending  bin/step b", "!ran")
	try("rm bin/fail-b", all, true, "!ran a", "ran b", "passed 2 of 2")
	try("touch bin/fail-a", onlyA, false, "ran a", "!ran b", "passed 1 of 2")
	try("rm bin/fail-a; touch untracked", all, true, "ran a", "ran b", "no result was recorded")
	try("rm untracked", all, true, "ran a", "!ran b", "passed 2 of 2")
	try("git commit --allow-empty -m next", onlyA, true, "passed 1 of 2")
	try("touch bin/edit", all, false, "the tree has changed", "passed 1 of 2")
	try("rm bin/edit; git checkout old", options{args: []string{"mistyped"}}, false, "!ran")

	steps[1].root = true
	try("", all, false, "needs root", "!ran b", "passed 1 of 2")
	steps[1] = check{args: steps[1].args, programs: "missing-tool", optional: true}
	try("", all, false, "needs missing-tool", "!ran b", "passed 1 of 2")
}

func TestGateIgnoresVariablesThatShortenAStep(t *testing.T) {
	newRepository(t)
	t.Setenv("SEEDS", "1")
	t.Setenv("MAKEFLAGS", "i")
	var out strings.Builder
	err := runGate(runner{out: &out, dir: "."}, []check{command("env -u PWD")}, options{})
	if got := out.String(); err != nil || strings.Contains(got, "SEEDS=") || strings.Contains(got, "MAKEFLAGS=") ||
		!strings.Contains(got, "MUSTER_REQUIRE_ROOT_TESTS=1") {
		t.Errorf("got error %v, or the wrong variables", err)
	}
}
