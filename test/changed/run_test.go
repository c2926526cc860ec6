package main

import (
	"errors"
	"strings"
	"testing"
)

func TestSummaryReportsEveryCheck(t *testing.T) {
	t.Chdir(t.TempDir())
	shell(t, `mkdir -p sub bin/tools/bin; touch sub/file
		echo '#!/bin/sh' >bin/tools/bin/tool; chmod +x bin/tools/bin/tool`)
	unavailable := []check{
		asRoot("true", ""),
		installed("true", "missing-tool"),
		{args: []string{"true"}, programs: "missing-tool", optional: true},
	}
	for _, c := range []struct {
		runner runner
		checks []check
		want   string
		err    error
	}{
		{runner{}, []check{command("false"), command("NAME=1 printenv NAME")}, "1 passed, 1 failed, 0 not run", errFailed},
		{runner{}, []check{{dir: "sub", args: []string{"cat", "file"}}}, "1 passed, 0 failed, 0 not run", nil},
		{runner{isRoot: true}, []check{asRoot("tool", "tool sh")}, "1 passed, 0 failed, 0 not run", nil},
		{runner{}, unavailable, "1 passed, 0 failed, 2 not run", nil},
		{runner{strict: true}, unavailable, "0 passed, 3 failed, 0 not run", errFailed},
	} {
		var out strings.Builder
		var steps []step
		for _, each := range c.checks {
			steps = append(steps, step{each, "file"})
		}
		c.runner.out = &out
		if err := c.runner.runAll(steps); !errors.Is(err, c.err) || !strings.HasSuffix(out.String(), c.want+"\n") {
			t.Errorf("want %q and error %v, got error %v after\n%s", c.want, c.err, err, &out)
		}
	}
}
