package measure

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// WriteCosts writes the median CPU time per operation, with one row for each report. Rows for different sizes of one
// workload are adjacent, and the column "growth" divides a row's CPU time by that of the row above. All reports must
// have the same systems.
func WriteCosts(w io.Writer, reports []*Report) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	first := reports[0]
	fmt.Fprint(t, "load\tsize\tper")
	for _, s := range first.Systems {
		fmt.Fprintf(t, "\t%s CPU µs\tgrowth", s)
	}
	for _, peer := range first.peers() {
		fmt.Fprintf(t, "\t%s/%s (lowest to highest)", first.Subject, peer)
	}
	fmt.Fprintln(t)
	position := func(r *Report) int {
		return slices.IndexFunc(reports, func(o *Report) bool { return o.Title == r.Title })
	}
	above := &Report{}
	for _, r := range slices.SortedStableFunc(slices.Values(reports), func(a, b *Report) int { return position(a) - position(b) }) {
		if r.Title != above.Title {
			above = &Report{}
		}
		r.writeCost(t, above)
		above = r
	}
	return flush(t, w, reports)
}

// writeCost writes r's row of the WriteCosts table. The row compares r with the report for the next smaller size, which
// may be empty.
func (r *Report) writeCost(t io.Writer, smaller *Report) {
	fmt.Fprintf(t, "%s\t%s\t%s", r.Title, r.Size, r.Unit)
	for _, s := range r.Systems {
		switch cost, base := r.Median(s, cpuPerOp), smaller.Median(s, cpuPerOp); {
		case cost == 0:
			fmt.Fprint(t, "\t-\t")
		case base == 0:
			fmt.Fprintf(t, "\t%.0f\t", cost)
		default:
			fmt.Fprintf(t, "\t%.0f\t%.1fx", cost, cost/base)
		}
	}
	for _, peer := range r.peers() {
		fmt.Fprintf(t, "\t%s", r.ratioRange(peer, cpuPerOp))
	}
	fmt.Fprintln(t)
}

// WriteLatencies writes the median and the maximum latency of each sample.
func WriteLatencies(w io.Writer, reports []*Report) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, r := range reports {
		fmt.Fprintf(t, "%s\nsystem\t%s\tmedian ms\tmaximum ms\n", r.Title, r.Unit)
		for _, s := range r.Samples {
			fmt.Fprintf(t, "%s\t%d\t%.0f\t%.0f\n", s.System, s.Ops, s.P50, s.Max)
		}
		for _, peer := range r.peers() {
			fmt.Fprintf(t, "%s/%s\t\t%s\t%s\n", r.Subject, peer, r.ratioRange(peer, p50), r.ratioRange(peer, maximum))
		}
	}
	return flush(t, w, reports)
}

// WritePeaks writes the peak memory and the failures of each sample.
func WritePeaks(w io.Writer, reports []*Report) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, r := range reports {
		fmt.Fprintf(t, "%s\nsystem\tround\tpeak resident memory\tsucceeded\tfailed\tseconds\n", r.Title)
		for _, s := range r.Samples {
			peak := fmt.Sprintf("%d MiB", s.PeakRSS>>20)
			if s.KilledOver > 0 {
				peak = fmt.Sprintf("over %.3g GiB", float64(s.KilledOver)/(1<<30))
			}
			fmt.Fprintf(t, "%s\t%d\t%s\t%d\t%d\t%.1f\n", s.System, s.Round, peak, s.Ops, s.Errors, s.Seconds)
		}
	}
	return flush(t, w, reports)
}

// flush ends the table t, and writes the notes of the reports to w.
func flush(t *tabwriter.Writer, w io.Writer, reports []*Report) error {
	if err := t.Flush(); err != nil {
		return err
	}
	for _, r := range reports {
		r.writeNotes(w)
	}
	_, err := fmt.Fprintln(w)
	return err
}

// peers returns the systems that r.Subject is compared with.
func (r *Report) peers() []string {
	if !slices.Contains(r.Systems, r.Subject) {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Systems), func(s string) bool { return s == r.Subject })
}

// Median returns the median of the metric f over the samples of a system, or 0 if there are none. All samples must have
// the same number of clients and the same target.
func (r *Report) Median(system string, f func(Window) float64) float64 {
	for _, c := range r.cells() {
		if ss := r.of(c, system); len(ss) > 0 {
			return median(each(ss, f))
		}
	}
	return 0
}

// ratioRange formats the median ratio of r.Subject to peer over all rounds, and the range if there are several rounds.
// All samples must have the same number of clients and the same target.
func (r *Report) ratioRange(peer string, f func(Window) float64) string {
	var qs []float64
	for _, c := range r.cells() {
		qs = r.ratios(c, peer, f)
	}
	switch len(qs) {
	case 0:
		return "-"
	case 1:
		return fmt.Sprintf("%.3fx", qs[0])
	}
	return fmt.Sprintf("%.3fx (%.3f to %.3f)", median(qs), slices.Min(qs), slices.Max(qs))
}
