package measure

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// WriteRates writes a table of each system's median rate, with one column per client count. Further rows compare our
// systems with the fastest competitor in r.Peers, and give the number of operations per snapshot.
func (r *Report) WriteRates(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name string, value func(cell) string) {
		fmt.Fprint(t, name)
		for _, c := range r.cells() {
			fmt.Fprintf(t, "\t%s", value(c))
		}
		fmt.Fprintln(t)
	}
	row(r.Unit+"/s, by number of clients", func(c cell) string { return strconv.Itoa(c.clients) })
	for _, s := range r.Systems {
		row(s, func(c cell) string { return formatMedian("%.0f", each(r.of(c, s), perSecond)) })
	}
	if len(r.Peers) > 0 {
		row("best peer", r.bestPeer)
		for _, s := range r.ours() {
			row(s+" / best peer", func(c cell) string {
				return formatRange("%.2fx", r.ratiosOf(c, s, r.bestPeer(c), perSecond))
			})
		}
	}
	for _, s := range r.Systems {
		row(r.Unit+" per snapshot, "+s, func(c cell) string { return opsPerSnapshot(r.of(c, s)) })
	}
	return flush(t, w, nil)
}

// WriteTails writes a table of each system's throughput, tail latencies and snapshot counts. It also compares the
// latencies of the systems under test with those of r.Peers.
func (r *Report) WriteTails(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "%s\nsystem\tworst ms\tp99.9 ms\tp99 ms\tp50 ms\t%s/s\tretries\tsnapshots of each member, by round\n", r.Title, r.Unit)
	for _, c := range r.cells() {
		for _, system := range r.Systems {
			ss := r.of(c, system)
			retries := 0
			var snapshots []string
			for _, s := range ss {
				retries += s.Errors
				snapshots = append(snapshots, fmt.Sprint(s.Snapshots))
			}
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s\n", system, formatRange("%.1f", each(ss, maximum)),
				formatMedian("%.1f", each(ss, p999)), formatMedian("%.1f", each(ss, p99)), formatMedian("%.1f", each(ss, p50)),
				formatMedian("%.0f", each(ss, perSecond)), retries, strings.Join(snapshots, " "))
		}
		for _, s := range r.ours() {
			for _, peer := range r.Peers {
				fmt.Fprintf(t, "%s / %s\t%s\t%s\t%s\t%s\n", s, peer, formatRange("%.2fx", r.ratiosOf(c, s, peer, maximum)),
					formatMedian("%.2fx", r.ratiosOf(c, s, peer, p999)), formatMedian("%.2fx", r.ratiosOf(c, s, peer, p99)),
					formatMedian("%.2fx", r.ratiosOf(c, s, peer, p50)))
			}
		}
	}
	return flush(t, w, []*Report{r})
}

// ours returns the muster variants among r.Systems, leaving out the other projects listed in r.Peers.
func (r *Report) ours() []string {
	return slices.DeleteFunc(slices.Clone(r.Systems), func(s string) bool { return slices.Contains(r.Peers, s) })
}

// bestPeer returns the competing system with the highest median rate in c, or "-" if none has a sample.
func (r *Report) bestPeer(c cell) string {
	best, highest := "-", 0.0
	for _, peer := range r.Peers {
		if rates := each(r.of(c, peer), perSecond); len(rates) > 0 && median(rates) > highest {
			best, highest = peer, median(rates)
		}
	}
	return best
}

// opsPerSnapshot formats the average number of operations between two snapshots of a member.
func opsPerSnapshot(ss []Sample) string {
	ops, snapshots := 0, 0
	for _, s := range ss {
		for _, n := range s.Snapshots {
			ops, snapshots = ops+s.Ops, snapshots+n
		}
	}
	if snapshots == 0 {
		return "-"
	}
	return strconv.Itoa(ops / snapshots)
}

// formatMedian formats the median of vs, or returns "-" if vs is empty.
func formatMedian(format string, vs []float64) string {
	if len(vs) == 0 {
		return "-"
	}
	return fmt.Sprintf(format, median(vs))
}

// formatRange is like formatMedian, and adds the lowest and the highest value if there are several.
func formatRange(format string, vs []float64) string {
	if len(vs) < 2 {
		return formatMedian(format, vs)
	}
	return fmt.Sprintf(format+" ("+format+" to "+format+")", median(vs), slices.Min(vs), slices.Max(vs))
}
