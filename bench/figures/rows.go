package main

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/bench/internal/measure"
)

// metric selects one number of a measurement.
type metric = func(measure.Window) float64

func cpuMillis(w measure.Window) float64     { return w.CPUPerOp / 1000 }
func perSecond(w measure.Window) float64     { return w.PerSecond }
func medianLatency(w measure.Window) float64 { return w.P50 }
func worstLatency(w measure.Window) float64  { return w.Max }

// row compares muster with etcd under one load.
type row struct {
	label string
	measure.Comparison
}

// compare returns a row for each load whose title has the prefix, and for each number of clients.
func compare(reports []*measure.Report, prefix string, m metric) (rows []row) {
	for _, r := range reports {
		for _, clients := range r.Clients() {
			if c, ok := r.Compare("muster", "etcd", clients, m); ok && strings.HasPrefix(r.Title, prefix) {
				rows = append(rows, row{label(r, clients), c})
			}
		}
	}
	return rows
}

// shorten makes the titles of loads fit a row.
var shorten = strings.NewReplacer(
	"store: ", "", "queue: lock", "lock", "memory: ", "",
	"each client watches a key of its own and puts it; an operation lasts from the put to the event", "puts of watched keys",
	"the same; latency from the put's response to the event", "puts of watched keys, timed from the response",
	", one stream per client", "",
	"all keys of -keys stored, under random reads", "a million keys",
	"a second to ", "a second in a store of ",
)

func label(r *measure.Report, clients int) string {
	title := shorten.Replace(r.Title)
	switch {
	case r.Size != "":
		return title + ", " + r.Size
	case len(r.Clients()) == 1:
		return title
	case clients == 1:
		return title + ", 1 client"
	}
	return fmt.Sprintf("%s, %d clients", title, clients)
}

// formatRatio formats a ratio with two decimals, or three if it is tiny.
func formatRatio(ratio float64) string {
	if ratio < 0.02 {
		return fmt.Sprintf("%.3f", ratio)
	}
	return fmt.Sprintf("%.2f", ratio)
}
