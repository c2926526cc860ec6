package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestMain(m *testing.M) {
	serveIfWorker()
	os.Exit(m.Run())
}

func TestRunMeasuresAllStepsAndLeavesNoFiles(t *testing.T) {
	var out strings.Builder
	dir := t.TempDir()
	if err := run(t.Context(), []string{"-groups", "3", "-duration", "200ms", "-data-dir", dir}, &out); err != nil {
		t.Fatal(err)
	}
	for _, row := range []string{`goroutines per member +[1-9]`, `leaders in the killed process +[1-3]\n`, `have a leader +[0-9.]+ s\n`} {
		if !regexp.MustCompile(row).MatchString(out.String()) {
			t.Errorf("no row matches %q:\n%s", row, &out)
		}
	}
	if left, err := os.ReadDir(dir); len(left) != 0 || err != nil {
		t.Errorf("left %v, %v", left, err)
	}
}

func TestFailedSizeIsReportedAndTheNextIsTried(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), []string{"-groups", "2,3@1s", "-timeout", "1ns", "-data-dir", t.TempDir()}, &out); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"2 groups, heartbeat 100ms: form: 2 nodes failed", "3 groups, heartbeat 1s: form: 3 nodes failed"} {
		if !strings.Contains(out.String(), line) {
			t.Errorf("%q is missing:\n%s", line, &out)
		}
	}
}

func TestInvalidFlags(t *testing.T) {
	for _, arg := range []string{"-groups=", "-groups=0", "-groups=5@", "-groups=5@-1s", "-groups=x", "-writers=0", "-starts=0"} {
		if _, err := parse([]string{arg}); err == nil {
			t.Errorf("%s was accepted", arg)
		}
	}
}
