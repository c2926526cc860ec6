// Package largestore names the steps of the benchmark suite "large", and formats their results.
package largestore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/bench/internal/measure"
)

// Prefix precedes the name of a step in the title of its report.
const Prefix = "large store: "

// These are the names of the steps.
const (
	Fill       = "fill"
	Steady     = "steady updates"
	Start      = "start after kill -9"
	List       = "full list"
	Hash       = "hash"
	Usage      = "muster du"
	Backup     = "full backup"
	Snapshot   = "snapshot stream"
	Join       = "join"
	Compaction = "compaction of half"
	Space      = "wait for the space"
)

var steps = []string{Fill, Steady, Start, List, Hash, Usage, Backup, Snapshot, Join, Compaction, Space}

// Tolerance is the factor by which a size may exceed what a compaction has left, for the space to count as freed.
const Tolerance = 1.15

// These are the aims for muster's largest store.
const (
	aimStartSeconds = 2
	aimMemory       = 1 << 30
	aimP99          = 100 // ms
	aimSpaceSeconds = 600
	aimGrowth       = 1.2 // of the CPU time for each byte, against the smallest store
)

// store holds the results of one system at one size.
type store struct {
	system    string
	megabytes int
	reports   map[string]*measure.Report // by step
}

func (s store) String() string { return fmt.Sprintf("%s, %g GB", s.system, float64(s.megabytes)/1000) }

// result returns the measurement of a step, and reports whether the step has run and succeeded.
func (s store) result(step string) (measure.Window, bool) {
	r := s.reports[step]
	if r == nil || len(r.Failed) > 0 || len(r.Samples) == 0 {
		return measure.Window{}, false
	}
	return r.Samples[0].Window, true
}

// storesOf groups the reports, with muster's largest store first. Of two reports for the same step, the later one counts.
func storesOf(reports []*measure.Report) (stores []store) {
	for _, r := range reports {
		s := store{system: r.Systems[0], reports: map[string]*measure.Report{}}
		_, _ = fmt.Sscan(r.Size, &s.megabytes) // a report without a size shows as 0 GB
		i := slices.IndexFunc(stores, func(o store) bool { return o.String() == s.String() })
		if i < 0 {
			i, stores = len(stores), append(stores, s)
		}
		stores[i].reports[strings.TrimPrefix(r.Title, Prefix)] = r
	}
	slices.SortFunc(stores, func(a, b store) int { return cmp.Or(cmp.Compare(b.system, a.system), b.megabytes-a.megabytes) })
	return stores
}

// Tables returns the tables of [Steps], and one more that compares the results of muster's largest store with their
// targets, such as aimP99.
func Tables(reports []*measure.Report) string {
	muster := slices.DeleteFunc(storesOf(reports), func(s store) bool { return s.system != "muster" })
	if len(muster) == 0 {
		return Steps(reports)
	}
	return Steps(reports) + "\n" + aimTable(muster[0], muster[len(muster)-1])
}

// Steps returns the result of each step in Markdown. The reports may come from several runs, and may lack steps.
func Steps(reports []*measure.Report) string {
	if len(reports) == 0 {
		return "There are no results yet.\n"
	}
	var origins []string
	for _, r := range reports {
		origin := fmt.Sprintf("commit %s, on %d cores of an %s", r.About.Commit, r.About.CPUs, r.About.CPU)
		if !slices.Contains(origins, origin) {
			origins = append(origins, origin)
		}
	}
	stores := storesOf(reports)
	return "Measured at " + strings.Join(origins, ", and at ") + ".\n\n" + stepTable(stores) + "\n" + spaceTable(stores)
}

// aimTable compares the large store with the aims. It leaves out the growth of CPU time if small has the same size.
func aimTable(large, small store) string {
	lines := [][]string{{large.String(), "aim", "measured"}}
	add := func(step, what, aim string, cell func(measure.Window) (text string, met bool)) {
		if w, ok := large.result(step); ok {
			text, met := cell(w)
			lines = append(lines, []string{what, aim, boldUnless(met, text)})
		} else if large.reports[step] != nil {
			lines = append(lines, []string{what, aim, "**the step failed**"})
		}
	}
	add(Start, "start after `kill -9`, to the first read", fmt.Sprint(aimStartSeconds, " s"), func(w measure.Window) (string, bool) {
		return measure.Number(w.Seconds) + " s", w.Seconds <= aimStartSeconds
	})
	var peak int64
	var peakStep string
	for _, step := range steps {
		if w, _ := large.result(step); w.MemberPeak > peak {
			peak, peakStep = w.MemberPeak, step
		}
	}
	add(peakStep, "a member's memory", mebibytes(aimMemory)+" MiB", func(measure.Window) (string, bool) {
		return fmt.Sprintf("%s MiB (%s)", mebibytes(peak), peakStep), peak <= aimMemory
	})
	for _, step := range []string{Compaction, Space, List, Hash, Backup, Join} {
		add(step, "updates: "+step, fmt.Sprintf("none fails; p99 under %d ms", aimP99), func(w measure.Window) (string, bool) {
			return fmt.Sprintf("%d of %d failed; %s ms", w.Errors, w.Ops+w.Errors, measure.Number(w.P99)), w.Errors == 0 && w.P99 < aimP99
		})
	}
	add(Space, "space back, with no command", fmt.Sprint(aimSpaceSeconds, " s"), func(w measure.Window) (string, bool) {
		inUse, disk := w.Space.InUse.Seconds, w.Space.Disk.Seconds
		return "in use: " + freedAfter(inUse) + "; on disk: " + freedAfter(disk),
			min(inUse, disk) > 0 && max(inUse, disk) <= aimSpaceSeconds
	})
	limit := aimGrowth * float64(large.megabytes) / float64(small.megabytes)
	for _, step := range steps {
		base, ok := small.result(step)
		if !ok || small.megabytes == large.megabytes {
			continue
		}
		what := fmt.Sprintf("CPU time against %g GB: %s", float64(small.megabytes)/1000, step)
		add(step, what, fmt.Sprintf("at most %.3g times", limit), func(w measure.Window) (string, bool) {
			growth := w.CPUSeconds / base.CPUSeconds
			return fmt.Sprintf("%.1f times", growth), growth <= limit
		})
	}
	return measure.Markdown(lines)
}

func stepTable(stores []store) string {
	lines := [][]string{{"step", "store", "seconds", "p99 ms", "failed updates", "CPU s", "peak MiB", "disk MiB"}}
	for _, step := range steps {
		name := step
		for _, s := range stores {
			if s.reports[step] == nil {
				continue
			}
			cells := []string{"**the step failed**", "", "", "", "", ""}
			if w, ok := s.result(step); ok {
				cells = stepCells(w)
			}
			lines, name = append(lines, append([]string{name, s.String()}, cells...)), ""
		}
	}
	return measure.Markdown(lines)
}

// stepCells formats the seconds, p99, failures, CPU time, peak memory and disk space of a step.
func stepCells(w measure.Window) []string {
	p99, failed, cpu, peak := measure.Number(w.P99), fmt.Sprint(w.Errors), measure.Number(w.CPUSeconds), mebibytes(w.MemberPeak)
	if w.Ops+w.Errors == 0 {
		p99, failed = "-", "-"
	}
	if w.JoinerPeak > 0 {
		cpu = measure.Number(w.CPUSeconds-w.JoinerCPUSeconds) + " + " + measure.Number(w.JoinerCPUSeconds)
		peak = mebibytes(w.FirstPeak) + " and " + mebibytes(w.JoinerPeak)
	}
	return []string{measure.Number(w.Seconds), p99, failed, cpu, peak, mebibytes(w.MemberDisk)}
}

func spaceTable(stores []store) string {
	lines := [][]string{{"space after the compaction", "left, MiB", "in use, MiB", "back", "on disk, MiB", "back"}}
	for _, s := range stores {
		if w, ok := s.result(Space); ok {
			lines = append(lines, append([]string{s.String()}, spaceCells(w.Space)...))
		}
	}
	if len(lines) == 1 {
		return ""
	}
	return measure.Markdown(lines)
}

func spaceCells(space *measure.Space) []string {
	cells := []string{mebibytes(space.Left)}
	for _, size := range []measure.Shrinking{space.InUse, space.Disk} {
		cells = append(cells, mebibytes(size.Before)+" to "+mebibytes(size.After), freedAfter(size.Seconds))
	}
	return cells
}

// Summary returns the result of one step as a line of text.
func Summary(s measure.Sample) string {
	c := stepCells(s.Window)
	text := fmt.Sprintf("%s s, p99 %s ms, %s failed, CPU %s s, peak %s MiB, disk %s MiB", c[0], c[1], c[2], c[3], c[4], c[5])
	if s.Space != nil {
		c := spaceCells(s.Space)
		text += fmt.Sprintf("; left %s MiB, in use %s MiB (%s), on disk %s MiB (%s)", c[0], c[1], c[2], c[3], c[4])
	}
	for _, note := range []string{s.Note, s.FirstError} {
		if note != "" {
			text += "; " + note
		}
	}
	return text
}

func freedAfter(seconds float64) string {
	if seconds == 0 {
		return "not reached"
	}
	return "after " + measure.Number(seconds) + " s"
}

func mebibytes(bytes int64) string { return fmt.Sprint(bytes >> 20) }

func boldUnless(met bool, text string) string {
	if met {
		return text
	}
	return "**" + text + "**"
}
