package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// Report is the output of --json.
type Report struct {
	System    string      `json:"system"`
	Version   string      `json:"version"`
	Scenarios []*Scenario `json:"scenarios"`
}

// Verdict is the result of one scenario.
type Verdict string

// Possible verdicts. Only Wrong and Unplayed make the program fail.
const (
	Right         Verdict = "right"
	Wrong         Verdict = "wrong"
	NotApplicable Verdict = "not applicable"
	Unplayed      Verdict = "could not be played"
)

// Scenario is the report of one scenario.
type Scenario struct {
	Name    string   `json:"name"`
	Title   string   `json:"title"`
	Wanted  string   `json:"wanted"` // the expected result
	Steps   []Step   `json:"steps"`
	Verdict Verdict  `json:"verdict"`
	Because []string `json:"because"` // the faults, or the reason for the verdict
}

// Step is an action or an observation.
type Step struct {
	Seconds float64 `json:"seconds"` // since the start of the scenario
	Kind    string  `json:"kind"`    // "did" or "saw"
	Text    string  `json:"text"`
}

// Right reports whether every applicable scenario had the right result.
func (r *Report) Right() bool {
	for _, s := range r.Scenarios {
		if s.Verdict != Right && s.Verdict != NotApplicable {
			return false
		}
	}
	return true
}

func (r *Report) summary() string {
	var parts []string
	for _, s := range r.Scenarios {
		parts = append(parts, s.Name+" "+string(s.Verdict))
	}
	return r.System + ": " + strings.Join(parts, ", ")
}

var titles = map[string]string{
	"E1": "two of three members lose their disks while the third is down",
	"E2": "six new nodes are started where three were expected",
	"E3": "a member that is behind, and one that has lost its disk, come back without the third",
}

var wanted = map[string]string{
	"E1": "no second cluster; nothing is merged into the third's data; the wiped ones wait, and say for whom",
	"E2": "never two clusters; refused, with the reason",
	"E3": "unavailable, never healthy and empty; when the third is back, every acknowledged key is there",
}

// recorder prints the steps of a scenario and keeps them for the report.
type recorder struct {
	out   io.Writer
	begun time.Time

	s      *Scenario
	faults []string
	seen   map[string]bool // observations that were printed already
}

func newRecorder(name string, out io.Writer) *recorder {
	t := &recorder{out: out, begun: time.Now(), s: &Scenario{Name: name, Title: titles[name], Wanted: wanted[name]}, seen: map[string]bool{}}
	fmt.Fprintf(out, "\n%s: %s\n    right is: %s\n", name, t.s.Title, t.s.Wanted)
	return t
}

func (t *recorder) did(format string, args ...any) { t.record("did", fmt.Sprintf(format, args...)) }

// saw records an observation, unless it was recorded before.
func (t *recorder) saw(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !t.seen[text] {
		t.seen[text] = true
		t.record("saw", text)
	}
}

func (t *recorder) record(kind, text string) {
	at := time.Since(t.begun).Seconds()
	t.s.Steps = append(t.s.Steps, Step{Seconds: float64(int(at*10)) / 10, Kind: kind, Text: text})
	fmt.Fprintf(t.out, "  %5.1fs  %s  %s\n", at, kind, strings.ReplaceAll(text, "\n", "\n               "))
}

// fault records a wrong result, unless it was recorded before.
func (t *recorder) fault(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !slices.Contains(t.faults, text) {
		t.faults = append(t.faults, text)
	}
}

// end sets the scenario's verdict. It is Wrong if a fault was recorded, and otherwise Right, for the given reasons.
func (t *recorder) end(because ...string) {
	t.verdict(Right, because...)
	if len(t.faults) > 0 {
		t.verdict(Wrong, t.faults...)
	}
}

func (t *recorder) verdict(v Verdict, because ...string) { t.s.Verdict, t.s.Because = v, because }

func (t *recorder) print() {
	fmt.Fprintf(t.out, "  => %s: %s\n", strings.ToUpper(string(t.s.Verdict)), strings.Join(t.s.Because, "; "))
}
