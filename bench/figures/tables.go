package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
)

// tables returns the generated parts of bench/README.md, by name.
func (r results) tables() map[string]string {
	memory := append(compare(r.puts, "", measure.Memory.Of), compare(r.limits, "memory", measure.Memory.Of)...)
	tables := map[string]string{
		"machine":    originTable(r.about),
		"requests":   requestTable(slices.Concat(r.puts, r.requests)),
		"costs":      costTable("CPU time per operation, in ms", compare(r.costs, "", cpuMillis)),
		"memory":     costTable("resident memory of three members, in MiB", memory),
		"failover":   costTable("median, in ms", compare(r.limits, "pause", medianLatency)),
		"lists":      listTable(r.limits),
		"throughput": throughputTable(r.library[0]),
		"batches":    batchTable(r.batches),
		"snapshots":  snapshotTable(r.library[1]),
	}
	maps.Copy(tables, r.columnTables())
	return tables
}

// originTable returns a table with the commit and the machine of each file of results.
func originTable(about map[string]measure.About) string {
	files, syncs := map[[3]string][]string{}, map[[3]string][]time.Duration{}
	for _, name := range slices.Sorted(maps.Keys(about)) {
		a := about[name]
		origin := [3]string{a.Commit, a.Go, fmt.Sprintf("%d cores of an %s", a.CPUs, a.CPU)}
		files[origin], syncs[origin] = append(files[origin], name), append(syncs[origin], a.Sync)
	}
	var lines [][]string
	for origin, names := range files {
		sync := fmt.Sprintf("%d to %d µs", slices.Min(syncs[origin]).Microseconds(), slices.Max(syncs[origin]).Microseconds())
		lines = append(lines, []string{strings.Join(names, ", "), origin[0], origin[1], origin[2], sync})
	}
	slices.SortFunc(lines, slices.Compare)
	return measure.Markdown(slices.Insert(lines, 0, []string{"results", "commit", "Go", "machine", "a sync takes"}))
}

func requestTable(reports []*measure.Report) string {
	lines := [][]string{{"load", "muster's operations per second", "ratio of operations", "of median latency", "of CPU time"}}
	latencies, times := compare(reports, "", medianLatency), compare(reports, "", cpuMillis)
	for i, rate := range compare(reports, "", perSecond) {
		lines = append(lines, []string{
			rate.label, measure.Number(rate.System), rateRatio(rate.Ratio), costRatio(latencies[i].Ratio), costRatio(times[i].Ratio),
		})
	}
	return measure.Markdown(lines)
}

func costTable(title string, rows []row) string {
	lines := [][]string{{title, "muster", "etcd", "ratio"}}
	for _, r := range rows {
		lines = append(lines, []string{r.label, measure.Number(r.System), measure.Number(r.Peer), costRatio(r.Ratio)})
	}
	return measure.Markdown(lines)
}

// listTable returns the table for large range requests. For each system it shows the run with the median peak memory.
func listTable(reports []*measure.Report) string {
	r := reports[slices.IndexFunc(reports, func(r *measure.Report) bool { return strings.Contains(r.Title, "lists") })]
	lines := [][]string{{r.Title, "succeeded", "peak memory"}}
	for _, system := range r.Systems {
		rounds := slices.DeleteFunc(slices.Clone(r.Samples), func(s measure.Sample) bool { return s.System != system })
		slices.SortFunc(rounds, func(a, b measure.Sample) int { return cmp.Compare(a.PeakRSS, b.PeakRSS) })
		s := rounds[len(rounds)/2]
		peak := fmt.Sprintf("%d MiB", s.PeakRSS>>20)
		if s.KilledOver > 0 {
			peak = fmt.Sprintf("killed at %d MiB", s.KilledOver>>20)
		}
		lines = append(lines, []string{s.System, strconv.Itoa(s.Ops), peak})
	}
	return measure.Markdown(lines)
}

// throughputTable returns a table of each library's median throughput, with muster's ratio to the fastest other library.
func throughputTable(r *measure.Report) string {
	heads := []string{"commands per second, by proposers"}
	var columns []*measure.Report
	for _, clients := range r.Clients() {
		column := *r
		column.Samples = slices.DeleteFunc(slices.Clone(r.Samples), func(s measure.Sample) bool { return s.Clients != clients })
		heads, columns = append(heads, strconv.Itoa(clients)), append(columns, &column)
	}
	return rateTable(heads, columns)
}

// batchTable is like throughputTable for the suites batches and large-batches.
func batchTable(reports []*measure.Report) string {
	heads := []string{"commands per second, by their size"}
	for _, r := range reports {
		heads = append(heads, r.Size)
	}
	return rateTable(heads, reports)
}

// rateTable returns a table with a row for each system, and a column for each report.
func rateTable(heads []string, columns []*measure.Report) string {
	lines := [][]string{heads}
	for _, system := range columns[0].Systems {
		line := []string{"`" + system + "`"}
		for _, r := range columns {
			rate, fastest := r.Median(system, perSecond), 0.0
			for _, peer := range r.Peers {
				fastest = max(fastest, r.Median(peer, perSecond))
			}
			cell := measure.Number(rate)
			if !slices.Contains(r.Peers, system) {
				cell += " (" + rateRatio(rate/fastest) + ")"
			}
			line = append(line, cell)
		}
		lines = append(lines, line)
	}
	return measure.Markdown(lines)
}

func snapshotTable(r *measure.Report) string {
	lines := [][]string{{"system", "worst latency, in ms"}}
	for _, system := range r.Systems {
		lines = append(lines, []string{"`" + system + "`", measure.Number(r.Median(system, worstLatency))})
	}
	return measure.Markdown(lines)
}

// costRatio and rateRatio format a ratio, in bold if the rounded value shows that muster does worse.
func costRatio(ratio float64) string { return boldIf(ratio > 1.005, formatRatio(ratio)) }
func rateRatio(ratio float64) string { return boldIf(ratio < 0.995, formatRatio(ratio)) }

func boldIf(behind bool, text string) string {
	if behind {
		return "**" + text + "**"
	}
	return text
}
