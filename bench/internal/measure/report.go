package measure

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// Sample is one measurement of one system.
type Sample struct {
	System  string `json:"system"`
	Clients int    `json:"clients"`
	Target  string `json:"target"` // the members that got the requests, such as "leader"
	Round   int    `json:"round"`
	Window
	Note string `json:"note,omitempty"` // anything unusual, such as a change of leader
	// KilledOver is the memory limit in bytes if the server was killed for exceeding it, and otherwise 0.
	KilledOver int64 `json:"killed_over_bytes,omitempty"`
}

// Report holds all samples of a run. It compares systems round by round and shows the
// median of the ratios. The samples of a round are close in time, so a temporary slowdown
// of the machine affects both systems.
type Report struct {
	About   About    `json:"about"`
	Title   string   `json:"title,omitempty"`
	Size    string   `json:"size,omitempty"`  // of the store, if the load runs at several sizes
	Unit    string   `json:"unit"`            // what an operation is, such as "puts"
	Systems []string `json:"systems"`         // in the order of the table
	Subject string   `json:"subject"`         // the system that ratios are about
	Peers   []string `json:"peers,omitempty"` // the systems of other projects, for WriteRates and WriteTails
	Samples []Sample `json:"samples"`
	Failed  []string `json:"failed,omitempty"` // cells without a sample, and why
}

// cell identifies a group of rows in the result table, by the number of clients and the members that they connect to.
type cell struct {
	clients int
	target  string
}

// WriteRows writes the medians and ratios.
func (r *Report) WriteRows(w io.Writer) error {
	if r.Title != "" {
		fmt.Fprintf(w, "%s\n", r.Title)
	}
	var lines bytes.Buffer
	t := tabwriter.NewWriter(&lines, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintf(t, "clients\tto\tsystem\t%s/s\tp50 ms\tp99 ms\tCPU µs/op\tclient µs/op\tRSS MiB\tallocs/op\terrors\trounds\t\n", r.Unit)
	for _, c := range r.cells() {
		for _, s := range r.Systems {
			r.writeMedians(t, c, s)
		}
		for _, s := range r.Systems {
			if s != r.Subject {
				r.writeRatios(t, c, s)
			}
		}
		fmt.Fprintln(t, "\t\t\t\t\t\t\t\t\t\t\t\t") // an empty line that keeps the columns aligned
	}
	if err := t.Flush(); err != nil {
		return err
	}
	for line := range strings.Lines(lines.String()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
	r.writeNotes(w)
	return nil
}

func (r *Report) writeMedians(t io.Writer, c cell, system string) {
	ss := r.of(c, system)
	if len(ss) == 0 {
		return
	}
	errs := 0
	for _, s := range ss {
		errs += s.Errors
	}
	med := func(f func(Window) float64) float64 { return median(each(ss, f)) }
	allocated := "-"
	if n := med(allocs); n > 0 {
		allocated = fmt.Sprintf("%.0f", n)
	}
	fmt.Fprintf(t, "%d\t%s\t%s\t%.0f\t%.2f\t%.2f\t%.1f\t%.1f\t%.0f\t%s\t%d\t%d\t\n", c.clients, c.target, system,
		med(perSecond), med(p50), med(p99), med(cpuPerOp), med(ownCPU), med(rss)/(1<<20), allocated, errs, len(ss))
}

func (r *Report) writeRatios(t io.Writer, c cell, peer string) {
	ratio := func(f func(Window) float64) string {
		qs := r.ratios(c, peer, f)
		if len(qs) == 0 {
			return "-"
		}
		return fmt.Sprintf("%.2fx", median(qs))
	}
	if len(r.ratios(c, peer, perSecond)) == 0 {
		return
	}
	fmt.Fprintf(t, "\t\t%s/%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t\t\t\n", r.Subject, peer,
		ratio(perSecond), ratio(p50), ratio(p99), ratio(cpuPerOp), ratio(ownCPU), ratio(rss), ratio(allocs))
}

// writeNotes writes notes and errors, which the medians don't show.
func (r *Report) writeNotes(w io.Writer) {
	for _, s := range r.Samples {
		if s.Note != "" {
			fmt.Fprintf(w, "note: %s, %d clients to %s, round %d: %s\n", s.System, s.Clients, s.Target, s.Round, s.Note)
		}
		if s.FirstError != "" {
			fmt.Fprintf(w, "errors: %s, %d clients to %s, round %d: %d, the first: %s\n", s.System, s.Clients, s.Target, s.Round, s.Errors, s.FirstError)
		}
	}
	for _, f := range r.Failed {
		fmt.Fprintf(w, "failed: %s\n", f)
	}
}

// cells returns the table's groups of rows, in the order in which they were measured.
func (r *Report) cells() []cell {
	var cs []cell
	for _, s := range r.Samples {
		if c := (cell{s.Clients, s.Target}); !slices.Contains(cs, c) {
			cs = append(cs, c)
		}
	}
	return cs
}

func (r *Report) of(c cell, system string) []Sample {
	var ss []Sample
	for _, s := range r.Samples {
		if s.System == system && s.Clients == c.clients && s.Target == c.target {
			ss = append(ss, s)
		}
	}
	return ss
}

// ratios returns r.Subject's value of the metric f divided by the given peer's, for each round of c. It skips rounds in
// which either value is missing.
func (r *Report) ratios(c cell, peer string, f func(Window) float64) []float64 {
	return r.ratiosOf(c, r.Subject, peer, f)
}

// ratiosOf is like ratios, for any system.
func (r *Report) ratiosOf(c cell, system, peer string, f func(Window) float64) []float64 {
	var qs []float64
	for _, round := range r.compareRounds(c, system, peer, f) {
		qs = append(qs, round.Ratio)
	}
	return qs
}

func perSecond(w Window) float64 { return w.PerSecond }
func p50(w Window) float64       { return w.P50 }
func p99(w Window) float64       { return w.P99 }
func p999(w Window) float64      { return w.P999 }
func maximum(w Window) float64   { return w.Max }
func cpuPerOp(w Window) float64  { return w.CPUPerOp }
func ownCPU(w Window) float64    { return w.OwnCPU }
func allocs(w Window) float64    { return w.Allocs }
func rss(w Window) float64       { return float64(w.RSS) }

func each(ss []Sample, f func(Window) float64) []float64 {
	vs := make([]float64, len(ss))
	for i, s := range ss {
		vs[i] = f(s.Window)
	}
	return vs
}

// median returns the median of vs, which must not be empty.
func median(vs []float64) float64 {
	vs = slices.Sorted(slices.Values(vs))
	m := len(vs) / 2
	if len(vs)%2 == 1 {
		return vs[m]
	}
	return (vs[m-1] + vs[m]) / 2
}
