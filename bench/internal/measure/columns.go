package measure

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Column is a metric with its heading in a table.
type Column struct {
	Heading string
	Format  string // for one float64
	Of      func(Window) float64
}

// The columns that several tables share. Memory, CPU time and bytes are those of all servers together.
var (
	PerSecond  = Column{"per second", "%.0f", perSecond}
	P50        = Column{"p50 ms", "%.2f", p50}
	P99        = Column{"p99 ms", "%.2f", p99}
	P999       = Column{"p99.9 ms", "%.1f", p999}
	Max        = Column{"worst ms", "%.1f", maximum}
	Failed     = Column{"failed %", "%.1f", failedPercent}
	Seconds    = Column{"seconds", "%.2f", func(w Window) float64 { return w.Seconds }}
	CPUPerOp   = Column{"CPU µs/op", "%.0f", cpuPerOp}
	CPUSeconds = Column{"CPU s", "%.2f", func(w Window) float64 { return w.CPUSeconds }}
	CPUShare   = Column{"CPU %", "%.2f", func(w Window) float64 { return 100 * w.CPUSeconds / w.Seconds }}
	Stored     = Column{"values MB", "%.0f", func(w Window) float64 { return float64(w.StoredBytes) / 1e6 }}
	Memory     = mebibytes("RSS", func(w Window) int64 { return w.RSS })
	Anonymous  = mebibytes("anonymous", func(w Window) int64 { return w.Anonymous })
	Device     = mebibytes("device", func(w Window) int64 { return w.DeviceBytes })
	WriteBytes = mebibytes("write_bytes", func(w Window) int64 { return w.WriteBytes })
)

// These columns show the maximum over all servers.
var (
	MemberPeak = mebibytes("member's peak", func(w Window) int64 { return w.MemberPeak })
	MemberDisk = mebibytes("member's disk", func(w Window) int64 { return w.MemberDisk })
)

// Columns for the Kubernetes control plane workload.
var (
	Rollouts = Column{"rollouts", "%.0f", func(w Window) float64 { return float64(w.Rollouts) }}
	Writes   = Column{"writes", "%.0f", func(w Window) float64 { return float64(w.Writes) }}
)

// These columns show the throughput of a flooding client, with and without the measured client running.
var (
	Flood      = Column{"flood/s", "%.0f", func(w Window) float64 { return w.Flood }}
	FloodAlone = Column{"alone/s", "%.0f", func(w Window) float64 { return w.FloodAlone }}
)

func mebibytes(name string, bytes func(Window) int64) Column {
	return Column{name + " MiB", "%.0f", func(w Window) float64 { return float64(bytes(w)) / (1 << 20) }}
}

func failedPercent(w Window) float64 {
	return 100 * float64(w.Errors) / float64(max(w.Ops+w.Errors, 1))
}

// WriteColumns returns a function that writes a table for each report. The table shows each system's medians, and the
// median ratio between the systems over all rounds.
func WriteColumns(columns ...Column) func(io.Writer, []*Report) error {
	return func(w io.Writer, reports []*Report) error {
		for _, r := range reports {
			if err := r.writeColumns(w, columns); err != nil {
				return err
			}
		}
		return nil
	}
}

func (r *Report) writeColumns(w io.Writer, columns []Column) error {
	fmt.Fprintln(w, r.Title)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	row := func(name string, value func(Column) string) {
		fmt.Fprint(t, name)
		for _, col := range columns {
			fmt.Fprintf(t, "\t%s", value(col))
		}
		fmt.Fprintln(t)
	}
	row("system", func(col Column) string { return col.Heading })
	for _, c := range r.cells() {
		for _, s := range r.Systems {
			row(s, func(col Column) string { return formatMedian(col.Format, each(r.of(c, s), col.Of)) })
		}
		for _, peer := range r.peers() {
			row(r.Subject+"/"+peer, func(col Column) string { return formatMedian("%.2fx", r.ratios(c, peer, col.Of)) })
		}
	}
	return flush(t, w, []*Report{r})
}

// Markdown returns a table in Markdown, whose heading is the first line.
func Markdown(lines [][]string) string {
	var b strings.Builder
	for i, line := range lines {
		b.WriteString("| " + strings.Join(line, " | ") + " |\n")
		if i == 0 {
			b.WriteString(strings.Repeat("|---", len(line)) + "|\n")
		}
	}
	return b.String()
}

// Number formats a value for a table, with two decimals if it is below 10, and three if it is below 0.1.
func Number(v float64) string {
	switch {
	case 0 < v && v < 0.1:
		return fmt.Sprintf("%.3f", v)
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	}
	return fmt.Sprintf("%.0f", v)
}
