// Groups measures three processes that each run one member of many Raft groups on a shared port. It reports the
// time to form the groups, the cost of an idle member, the rate of writes, and the time until all groups have a
// leader again after one process is killed.
//
// See ../README.md for how to read what it prints.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
)

func main() {
	serveIfWorker()
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if err := run(ctx, os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "bench-groups:", err)
		os.Exit(1)
	}
}

type settings struct {
	sizes             []size
	starts, writers   int
	duration, timeout time.Duration
	dataDir, profile  string
}

// size is the number of Raft groups in one measurement, with their heartbeat interval.
type size struct {
	Groups    int
	Heartbeat time.Duration
}

func parse(args []string) (settings, error) {
	var s settings
	f := flag.NewFlagSet("bench-groups", flag.ContinueOnError)
	// On 2 cores, the groups of 500@1s often fail to form.
	sizes := f.String("groups", "100,200,400,600@500ms", "numbers of groups, each optionally with a heartbeat interval instead of 100ms")
	f.IntVar(&s.starts, "starts", 64, "how many groups form at once, per 100ms of the heartbeat interval")
	f.IntVar(&s.writers, "writers", 1, "how many callers write to each group at once, at its leader")
	f.DurationVar(&s.duration, "duration", 4*time.Second, "how long idle groups are measured, and how long writes")
	f.DurationVar(&s.timeout, "timeout", 20*time.Second, "time limit for forming the groups, and for replacing their leaders")
	f.StringVar(&s.dataDir, "data-dir", "", "`directory` on the disk to measure, for temporary files (default: the system's)")
	f.StringVar(&s.profile, "profile", "", "existing `directory` for CPU and heap profiles of one process")
	if err := f.Parse(args); err != nil {
		return s, err
	}
	if s.starts < 1 || s.writers < 1 || s.duration <= 0 || s.timeout <= 0 {
		return s, errors.New("want -starts, -writers, -duration and -timeout above 0")
	}
	for text := range strings.SplitSeq(*sizes, ",") {
		count, interval, ok := strings.Cut(text, "@")
		if !ok {
			interval = "100ms"
		}
		groups, err1 := strconv.Atoi(count)
		heartbeat, err2 := time.ParseDuration(interval)
		if err1 != nil || err2 != nil || groups < 1 || heartbeat <= 0 {
			return s, fmt.Errorf("-groups: %q is not like 100 or 1000@500ms", text)
		}
		s.sizes = append(s.sizes, size{groups, heartbeat})
	}
	return s, nil
}

// run measures each configured number of groups. A failed step is not an error: it leaves the remaining rows empty.
func run(ctx context.Context, args []string, out io.Writer) error {
	s, err := parse(args)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(s.dataDir, "bench-groups-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	about, err := measure.Describe(dir, fmt.Sprintf("%d processes, %d writers per group, %d-byte commands, %v per measurement",
		processes, s.writers, commandBytes, s.duration))
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%s\n\n", about)
	var columns []column
	for _, size := range s.sizes {
		c, err := measureSize(ctx, s, size, dir)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			fmt.Fprintf(out, "%d groups, heartbeat %v: %v\n\n", size.Groups, size.Heartbeat, err)
		}
		columns = append(columns, c)
	}
	return writeTable(out, columns)
}

// column holds the results for one number of groups. All columns have the same rows in the same order, but a column may
// end early.
type column []struct{ row, value string }

func (c *column) add(row, format string, args ...any) {
	*c = append(*c, struct{ row, value string }{row, fmt.Sprintf(format, args...)})
}

func writeTable(out io.Writer, columns []column) error {
	var longest column
	for _, c := range columns {
		if len(c) > len(longest) {
			longest = c
		}
	}
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	for i, cell := range longest {
		fmt.Fprint(w, cell.row)
		for _, c := range columns {
			value := "-"
			if i < len(c) {
				value = c[i].value
			}
			fmt.Fprint(w, "\t", value)
		}
		fmt.Fprintln(w)
	}
	return w.Flush()
}
