package main

import (
	"strings"
	"testing"
)

func TestSmallDiskIsRefusedBeforeAnySuiteRuns(t *testing.T) {
	err := run(t.Context(), []string{"-only", "puts,large", "-large-mb", "2000000000", "-data-dir", t.TempDir()})
	if err == nil || !strings.Contains(err.Error(), "lower -large-mb") {
		t.Errorf("got %v, want advice to lower the size", err)
	}
}
