package main

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/bench/internal/measure"
)

func report(title string, muster, etcd measure.Window) *measure.Report {
	return &measure.Report{
		Title:   title,
		Samples: []measure.Sample{{System: "muster", Window: muster}, {System: "etcd", Window: etcd}},
	}
}

// Such a row has no ratio, and must not be left out.
func TestFailuresAreShownIfOnlyOneSystemHasThem(t *testing.T) {
	none, half := measure.Window{Ops: 2}, measure.Window{Ops: 1, Errors: 1}
	reports := []*measure.Report{report("a", none, half), report("b", half, none), report("c", none, none)}
	want := "| a | 0.00 / 50 |\n| b | **50 / 0.00** |\n| c | none |\n"
	if got := columnTable(reports, withRatio, measure.Failed); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
