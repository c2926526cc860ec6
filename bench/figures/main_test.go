package main

import (
	"html"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestGeneratedFilesAreCurrent(t *testing.T) {
	t.Chdir("..")
	files, err := generate()
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range files {
		if got, err := os.ReadFile(name); string(got) != want {
			t.Errorf("%s is out of date (%v); run make figures", name, err)
		}
	}
}

func TestPictureHasTypicalAndLosingRows(t *testing.T) {
	t.Chdir("..")
	r, err := readResults()
	if err != nil {
		t.Fatal(err)
	}
	loser := r.costs[0]
	loser.Title = "a <new> load"
	for i, s := range loser.Samples {
		if s.System == "muster" {
			loser.Samples[i].CPUPerOp *= 100
		}
	}
	svg := picture(r.groups())
	for _, label := range append(slices.Clone(typical), "a <new> load, "+loser.Size) {
		if !strings.Contains(svg, ">"+html.EscapeString(label)+"<") {
			t.Errorf("the picture lacks %q", label)
		}
	}
}

// A short run of writes ends before the merges and snapshots that it causes, so it understates their cost.
func TestPictureLeavesOutShortRunsOfWrites(t *testing.T) {
	t.Chdir("..")
	r, err := readResults()
	if err != nil {
		t.Fatal(err)
	}
	for _, report := range r.requests {
		for i, s := range report.Samples {
			if s.System == "muster" {
				report.Samples[i].CPUPerOp *= 100
			}
		}
	}
	svg := picture(r.groups())
	for label, want := range map[string]bool{
		"linearizable reads of one key": true,
		"puts of watched keys":          false,
		"puts, 1 client":                false,
	} {
		if got := strings.Contains(svg, label); got != want {
			t.Errorf("the picture shows %q: %t, want %t", label, got, want)
		}
	}
}
