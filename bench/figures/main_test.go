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
	loser := r.requests[len(r.requests)-1]
	loser.Title = "a <new> load"
	for i, s := range loser.Samples {
		if s.System == "muster" {
			loser.Samples[i].CPUPerOp *= 100
		}
	}
	svg := picture(r.groups(), loser.About)
	for _, label := range append(slices.Clone(typical), "a <new> load, 1 client") {
		if !strings.Contains(svg, ">"+html.EscapeString(label)+"<") {
			t.Errorf("the picture lacks %q", label)
		}
	}
}
