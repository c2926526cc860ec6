package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/bench/internal/soak"
)

// readSoak returns the runs in the given result files of the soak test.
func readSoak(files ...string) (all []soak.Run, err error) {
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		var runs []soak.Run
		if err := json.Unmarshal(text, &runs); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		if len(runs) == 0 || runs[0].Duration <= 0 {
			return nil, fmt.Errorf("%s has no run of the soak test", file)
		}
		all = append(all, runs...)
	}
	return all, nil
}

// publishedSoak returns the picture of a result file. It returns an error unless both systems have passed the test.
func publishedSoak(file string) (string, error) {
	runs, err := readSoak(file)
	if err != nil {
		return "", err
	}
	if len(runs) != 2 {
		return "", fmt.Errorf("%s: want one run of etcd and one of muster", file)
	}
	for _, r := range runs {
		if err := r.Check(); err != nil {
			return "", fmt.Errorf("%s: %s: %w", file, r.System, err)
		}
	}
	return soakPicture(runs), nil
}

// The layout of the soak test's picture, in pixels.
const (
	panelsTop   = 100
	panelLeft   = 60
	panelWidth  = 776
	panelHeight = 80
	panelGap    = 36
)

var systemColours = map[string]string{"muster": blue, "etcd": orange}

// soakPicture returns a chart in SVG, with a panel for each quantity and a line for each run. It marks the faults of
// the last run; all runs have the same schedule.
func soakPicture(runs []soak.Run) string {
	last := runs[len(runs)-1]
	x := func(at time.Duration) int { return panelLeft + int(panelWidth*at/last.Duration) }
	var c canvas
	c.text(12, 24, `font-size="16" font-weight="bold"`, "Three members under a Kubernetes control plane, with faults")
	for i, r := range runs {
		c.text(width-70*(i+1), 24, fmt.Sprintf(`font-weight="bold" fill=%q`, systemColours[r.System]), r.System)
	}
	for _, f := range last.Faults {
		c.text(x(f.At), 52, `text-anchor="middle" font-size="11" fill="#555"`, string(f.Action))
		c.text(x(f.At), 65, `text-anchor="middle" font-size="11" fill="#555"`, string(f.Role))
	}
	var bottom int
	for i, q := range soak.Quantities {
		top := panelsTop + i*(panelHeight+panelGap)
		bottom = top + panelHeight
		ticks, height := axis(runs, q)
		y := func(v float64) int { return bottom - int(math.Round(panelHeight*height(v))) }
		c.text(panelLeft, top-8, `font-weight="bold"`, q.Name)
		for _, v := range ticks {
			fmt.Fprintf(&c, `<path d="M%d %dh%d" stroke="#ddd"/>`+"\n", panelLeft, y(v), panelWidth)
			c.text(panelLeft-6, y(v)+4, `text-anchor="end" font-size="11"`, fmt.Sprint(v))
		}
		for _, f := range last.Faults {
			fmt.Fprintf(&c, `<path d="M%d %dV%d" stroke="#999" stroke-dasharray="3"/>`+"\n", x(f.At), top, bottom)
		}
		for _, r := range runs {
			var points []string
			for _, s := range r.Samples {
				if v := q.Of(s); v > 0 { // a sample has no latency if no update has ended
					points = append(points, fmt.Sprintf("%d,%d", x(s.At), y(v)))
				}
			}
			fmt.Fprintf(&c, `<polyline points=%q fill="none" stroke=%q stroke-width="1.5" stroke-linejoin="round"/>`+"\n",
				strings.Join(points, " "), systemColours[r.System])
		}
	}
	for at := time.Duration(0); at <= last.Duration; at += last.Duration / 4 {
		c.text(x(at), bottom+18, `text-anchor="middle" font-size="11"`, fmt.Sprintf("%.4g min", at.Minutes()))
	}
	about := last.About
	for i, line := range []string{
		"Memory, descriptors and goroutines are sums over the two members that are never restarted.",
		about.Settings + ". Latencies are those of the updates.",
		fmt.Sprintf("Both clusters share one machine. Commit %s, %s, %d cores.", about.Commit, about.CPU, about.CPUs),
	} {
		c.text(12, bottom+46+i*rowHeight, `fill="#555"`, line)
	}
	return fmt.Sprintf(frame, width, bottom+96, c.String())
}

// axis returns the labelled values of a panel, and a function that maps a value to its height, from 0 to 1. Latencies
// get a logarithmic axis, because faults multiply them by a thousand.
func axis(runs []soak.Run, q soak.Quantity) (ticks []float64, height func(float64) float64) {
	values := []float64{1, 10}
	for _, r := range runs {
		for _, s := range r.Samples {
			if v := q.Of(s); v > 0 {
				values = append(values, v)
			}
		}
	}
	low, high := math.Floor(math.Log10(slices.Min(values))), math.Ceil(math.Log10(slices.Max(values)))
	if q.Name == soak.P50.Name || q.Name == soak.P99.Name {
		for exponent := low; exponent <= high; exponent++ {
			ticks = append(ticks, math.Pow(10, exponent))
		}
		return ticks, func(v float64) float64 { return (math.Log10(v) - low) / (high - low) }
	}
	unit := math.Pow(10, high-1)
	top := unit * math.Ceil(slices.Max(values)/unit)
	return []float64{0, top / 2, top}, func(v float64) float64 { return v / top }
}
