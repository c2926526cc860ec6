package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/client"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
	"github.com/musterhq/muster/server/internal/config"
	"github.com/musterhq/muster/server/internal/service/top"
)

// topInterval is the pause between two refreshes of `muster top`.
const topInterval = 2 * time.Second

// Top returns the command `muster top`.
func Top(p *cmdline.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top [PREFIX]",
		Short: "Show the hosts, users, prefixes and keys that cause the most load",
		Long: `Show the hosts, users, prefixes and keys that cause the most load on the whole cluster: their
calls, failures and refusals per second, and the connections, streams, watches, leases and
memory that they hold. The figures cover the last two to four seconds, or the time of --last.
With PREFIX, only the requests for keys with that prefix are listed.

In a terminal, the command refreshes until you press Ctrl+C. It prints once into a pipe, or
with --output json. While authentication is enabled, it needs root.`,
		Example: `  muster top
  muster top /registry/events/ --sort bytes
  muster top --last 5m --host 10.0.0.7`,
	}
	var q top.Query
	cmd.Flags().StringVar(&q.Sort, "sort", top.ByLoad, "what to sort by: "+strings.Join(top.Orders(), ", "))
	cmd.Flags().IntVar(&q.Limit, "limit", top.DefaultLimit, "maximum number of rows in each list")
	cmd.Flags().StringVar(&q.Host, "host", "", "list only the load of the client with this address")
	config.DurationVar(cmd.Flags(), &q.Last, "last", 0, "show the average over this time, at most 5m")
	return client.ServerCommand(p, cmd, func(ctx context.Context, s *client.Session, args []string) error {
		if len(args) > 0 {
			q.Prefix = cmdline.ParsePrefix(args[0])
		}
		if err := q.Check(); err != nil {
			return cmdline.Usagef("%w", err)
		}
		report, err := top.Get(ctx, &s.Client.Client, q)
		if err != nil {
			return err
		}
		screen := p.Screen()
		if screen == nil || s.JSON() {
			return s.Print(report, func(w io.Writer) { fmt.Fprint(w, formatTop(report, q, math.MaxInt)) })
		}
		poller := s.Poller()
		return refreshTop(cmd.Context(), screen, report, q, func(ctx context.Context) (top.Report, error) {
			ctx, cancel := s.Timeout(ctx)
			defer cancel()
			return top.Get(ctx, poller, q)
		})
	})
}

// refreshTop displays report, and then each report that next returns, until ctx ends or access is denied.
func refreshTop(
	ctx context.Context, screen *cmdline.Screen, report top.Report, q top.Query,
	next func(context.Context) (top.Report, error),
) error {
	screen.Show(fitTop(report, q, screen))
	for wait.Sleep(ctx, topInterval) == nil {
		report, err := next(ctx)
		switch e, ok := errors.AsType[*admin.Error](err); {
		case ok && (e.Code == admin.CodeUnauthenticated || e.Code == admin.CodePermissionDenied):
			return err
		case err != nil:
			screen.Show("still trying: " + cmdline.EscapeLines(err.Error(), "  ") + "\n")
		default:
			screen.Show(fitTop(report, q, screen))
		}
	}
	return nil
}

// fitTop is like formatTop, but shortens the lists to fit the screen. Each list keeps at least one row.
func fitTop(r top.Report, q top.Query, screen *cmdline.Screen) string {
	width, lines := screen.Size()
	for q.Limit = max(1, min(q.Limit, lines)); ; q.Limit-- {
		if text := formatTop(r, q, width); q.Limit == 1 || strings.Count(text, "\n") <= lines {
			return text
		}
	}
}

// topColumn is a numeric column of `muster top`.
type topColumn struct {
	measure top.Measure
	title   string // padded to the usual width of the cells
	cell    func(float64) string
}

var topColumns = []topColumn{
	{top.Calls, "CALLS ", rateCell}, {top.Writes, "WRITES", rateCell}, {top.Reads, "READS ", rateCell},
	{top.Failures, "FAILURES", rateCell}, {top.Refusals, "REFUSALS", rateCell},
	{top.Bytes, "BYTES     ", sizeCell}, {top.History, "HISTORY   ", sizeCell}, {top.ReadTime, "READ-TIME", timeCell},
	{top.WatchEvents, "EVENTS", rateCell}, {top.Waited, "WAIT  ", timeCell}, {top.Connects, "CONNECTS", rateCell},
	{top.Connections, "CONNECTIONS*", countCell}, {top.Streams, "STREAMS*", countCell},
	{top.Watches, "WATCHES*", countCell}, {top.Leases, "LEASES*", countCell}, {top.Memory, "MEMORY*   ", sizeCell},
}

// fitColumns returns the non-empty columns of `muster top`, and the width that remains for names. If names would get
// too little room, it drops the columns that contribute least to the load.
func fitColumns(total top.Amounts, order string, width int) (columns []topColumn, nameWidth int) {
	const minNameWidth = 26
	importance := func(c topColumn) float64 {
		switch {
		case c.measure.String() == order:
			return math.Inf(1)
		case c.measure == top.Waited:
			return total[top.Waited]
		}
		return total[c.measure] * c.measure.Load()
	}
	shown := map[top.Measure]bool{}
	mostImportantFirst := func(a, b topColumn) int { return cmp.Compare(importance(b), importance(a)) }
	for i, c := range slices.SortedStableFunc(slices.Values(topColumns), mostImportantFirst) {
		if left := width - len(c.title) - 2; i == 0 || importance(c) > 0 && left >= minNameWidth {
			shown[c.measure], width = true, left
		}
	}
	return slices.DeleteFunc(slices.Clone(topColumns), func(c topColumn) bool { return !shown[c.measure] }), max(width, 10)
}

// formatTop returns a report as text for lines of the given width. The names come last, because they may be long.
func formatTop(r top.Report, q top.Query, width int) string {
	var b strings.Builder
	cmdline.Printf(&b, "Per second in the whole cluster, sorted by %s; * is held, not per second\n", q.Sort)
	if q.Last > 0 {
		cmdline.Printf(&b, "The figures are averages over the last %s\n", units.FormatDuration(q.Last))
	}
	if q.Host != "" && len(r.Hosts) == 0 {
		cmdline.Printf(&b, "The host %s has no such load; give its address as the list HOSTS shows it\n", q.Host)
	}
	for _, m := range r.Members {
		if m.Err != "" {
			cmdline.Printf(&b, "Not counted: %s %s\n", cmp.Or(m.Name, m.ID.String()), m.Err)
		}
	}
	columns, nameWidth := fitColumns(r.Total.Amounts(), q.Sort, width)
	cells := func(rates top.Rates, name string) (row []string) {
		for _, c := range columns {
			text := "-"
			if n := rates.Amounts()[c.measure]; n > 0 {
				text = c.cell(n)
			}
			row = append(row, text)
		}
		return append(row, name)
	}
	rows := [][]string{cells(r.Total, "all requests")}
	titles := []string{"HOSTS", "USERS", "METHODS", "ERRORS", "PREFIXES", "KEYS"}
	for i, list := range [][]top.Row{r.Hosts, r.Users, r.Methods, r.Causes, r.Prefixes, r.Keys} {
		if len(list) > 0 {
			rows = append(rows, nil, append(make([]string, len(columns)), titles[i]))
		}
		for _, row := range list[:min(len(list), q.Limit)] {
			switch title := titles[i]; {
			case title == "ERRORS":
				row.Name = row.Cause // its quotes are not escaped
			case title == "PREFIXES" && len(row.Raw) > 0:
				row.Name = cmdline.FormatPrefix(string(row.Raw))
			}
			rows = append(rows, cells(row.Rates, nameCell(row, nameWidth)))
		}
	}
	var header []string
	for _, c := range columns {
		header = append(header, c.title)
	}
	b.WriteString("\n")
	cmdline.Table(&b, append(header, ""), rows)
	return b.String()
}

// nameCell formats a row's name and client to fit the given width. If necessary, it first drops the client, and then
// elides the middle of the name.
func nameCell(row top.Row, width int) string {
	name := cmp.Or(row.Name, "(other)")
	if row.Truncated {
		name += "…"
	}
	if both := name + "  by " + row.Client; row.Client != "" && utf8.RuneCountInString(both) <= width {
		return both
	}
	if chars := []rune(name); len(chars) > width {
		tail := width / 3
		return string(chars[:width-tail-1]) + "…" + string(chars[len(chars)-tail:])
	}
	return name
}

func sizeCell(bytes float64) string { return units.Bytes(max(1, int64(bytes))) }

func countCell(n float64) string { return fmt.Sprintf("%.0f", max(1, n)) }

func rateCell(n float64) string {
	switch {
	case n < 0.05:
		return "<0.1"
	case n < 9.95:
		return fmt.Sprintf("%.1f", n)
	}
	return countCell(n)
}

func timeCell(nanoseconds float64) string {
	switch d := time.Duration(nanoseconds); {
	case d < time.Millisecond:
		return "<1 ms"
	case d < time.Second:
		return rateCell(d.Seconds()*1000) + " ms"
	default:
		return rateCell(d.Seconds()) + " s"
	}
}
