package main

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/bench/internal/largestore"
	"github.com/musterhq/muster/bench/internal/measure"
)

// columnTables returns the tables that have several metrics for each load, by name.
func (r results) columnTables() map[string]string {
	return map[string]string{
		"rates": columnTable(slices.Concat(r.rates, r.delays), withRatio,
			measure.P50, measure.P99, measure.Failed, measure.CPUPerOp, measure.Memory, measure.Device),
		"idle": columnTable(r.idle, withRatio, measure.CPUShare, measure.Memory, measure.Anonymous),
		"fill": columnTable(r.fill, withRatio,
			measure.Seconds, measure.CPUSeconds, measure.Device, measure.P99, measure.Failed),
		"expiry": columnTable(r.expiry, withRatio, measure.Seconds, measure.P50, measure.P99, measure.Failed),
		"controlplane": columnTable(r.controlPlane, withRatio, measure.CPUSeconds, measure.Memory, measure.Anonymous,
			measure.MemberDisk, measure.Device, measure.P50, measure.P99, measure.Failed),
		"floods":           floodTable(r.floods),
		"large":            largestore.Steps(r.large),
		"save and restore": saveTable(r.snapshots),
	}
}

// cellFunc formats one metric of one load.
type cellFunc func(*measure.Report, measure.Column) string

// columnTable returns a table with the given columns and one row for each report.
func columnTable(reports []*measure.Report, cell cellFunc, columns ...measure.Column) string {
	lines := [][]string{{"muster / etcd"}}
	for _, c := range columns {
		lines[0] = append(lines[0], c.Heading)
	}
	for _, r := range reports {
		line := []string{shorten.Replace(r.Title)}
		for _, c := range columns {
			line = append(line, cell(r, c))
		}
		lines = append(lines, line)
	}
	return measure.Markdown(lines)
}

// medians formats the medians of muster and etcd.
func medians(r *measure.Report, c measure.Column) string {
	muster, etcd := r.Median("muster", c.Of), r.Median("etcd", c.Of)
	if muster == 0 && etcd == 0 {
		return "none"
	}
	return measure.Number(muster) + " / " + measure.Number(etcd)
}

// withRatio formats the values of the round with the median ratio, and that ratio, for a metric where lower is better.
func withRatio(r *measure.Report, c measure.Column) string {
	compared, ok := r.Compare("muster", "etcd", r.Clients()[0], c.Of)
	if !ok || compared.System == 0 || compared.Peer == 0 {
		return boldIf(r.Median("muster", c.Of) > 0, medians(r, c))
	}
	return fmt.Sprintf("%s / %s (%s)", measure.Number(compared.System), measure.Number(compared.Peer), costRatio(compared.Ratio))
}

// floodTable returns a table with the throughput of a flooding client and the latencies of a light client beside it.
func floodTable(reports []*measure.Report) string {
	return columnTable(reports, medians, measure.P50, measure.P99, measure.Failed, measure.Flood, measure.MemberPeak)
}

// saveTable returns a table of the times to save and restore a snapshot. Some rows exist only for muster.
func saveTable(reports []*measure.Report) string {
	cell := func(r *measure.Report, c measure.Column) string {
		if len(r.Systems) == 1 {
			return measure.Number(r.Median("muster", c.Of))
		}
		return withRatio(r, c)
	}
	return fmt.Sprintf("Both hold %.0f MB of values.\n\n", reports[0].Median("muster", measure.Stored.Of)) +
		columnTable(reports, cell, measure.Seconds, measure.CPUSeconds, measure.MemberPeak)
}
