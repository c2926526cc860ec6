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

// The medians of these rounds are 56 and 57, but the median ratio is 1.06.
func TestRatioIsTheQuotientOfTheValuesBesideIt(t *testing.T) {
	r := &measure.Report{}
	for round, seconds := range [][2]float64{{53, 50}, {56, 57}, {66, 60}} {
		for i, system := range []string{"muster", "etcd"} {
			r.Samples = append(r.Samples, measure.Sample{System: system, Round: round, Window: measure.Window{Seconds: seconds[i]}})
		}
	}
	if got, want := withRatio(r, measure.Seconds), "53 / 50 (**1.06**)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSmallValuesThatDifferDoNotLookEqual(t *testing.T) {
	r := report("", measure.Window{Seconds: 0.064}, measure.Window{Seconds: 0.056})
	if got, want := withRatio(r, measure.Seconds), "0.064 / 0.056 (**1.14**)"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
