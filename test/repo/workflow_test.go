package repo_test

import (
	"os"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestReleaseIsTestedBeforeItIsPublished(t *testing.T) {
	type step struct{ If, Run string }
	var workflow struct {
		Jobs map[string]struct {
			If, Needs string
			Steps     []step
		}
	}
	b, err := os.ReadFile(root + "/.github/workflows/release.yaml")
	if err == nil {
		err = yaml.Unmarshal(b, &workflow)
	}
	if err != nil {
		t.Fatal(err)
	}
	publishes := false
	for name, job := range workflow.Jobs {
		if !slices.ContainsFunc(job.Steps, func(s step) bool { return strings.Contains(s.Run, "make publish") }) {
			continue
		}
		publishes = true
		if job.If != "" || !slices.Contains(workflow.Jobs[job.Needs].Steps, step{Run: ".ci/run"}) {
			t.Errorf("the job %s publishes without waiting for .ci/run", name)
		}
	}
	if !publishes {
		t.Error("no job publishes")
	}
}
