package statuscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/cli/internal/exit"
	"github.com/musterhq/muster/server/cli/internal/output"
	"github.com/musterhq/muster/server/cli/internal/process"
	"github.com/musterhq/muster/server/cli/internal/session"
	"github.com/musterhq/muster/server/cli/internal/usage"
	"github.com/musterhq/muster/server/internal/service/top"
)

// topInterval is the pause between two refreshes of `muster top`.
const topInterval = 2 * time.Second

// Top returns the command `muster top`.
func Top(p *process.Process) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top [PREFIX]",
		Short: "Show the prefixes, users, hosts and keys that cause the most load",
		Long: `Show the prefixes, users, hosts and keys that cause the most load on the whole cluster. All
figures are per second, over the last three to four seconds. With PREFIX, only the requests
for keys with that prefix are listed.

In a terminal, the command refreshes until you press Ctrl+C. It prints once into a pipe, or
with --output json. While authentication is enabled, it needs root.`,
		Example: `  muster top
  muster top /registry/events/ --sort bytes`,
		Args: usage.Args(0, 1),
	}
	var q top.Query
	cmd.Flags().StringVar(&q.Sort, "sort", top.ByLoad, "what to sort by: "+strings.Join(top.Orders(), ", "))
	cmd.Flags().IntVar(&q.Limit, "limit", top.DefaultLimit, "maximum number of rows in each list")
	return session.ServerCommand(p, cmd, func(ctx context.Context, s *session.Session, args []string) error {
		if len(args) > 0 {
			q.Prefix = usage.ParsePrefix(args[0])
		}
		if err := q.Check(); err != nil {
			return exit.Usagef("%w", err)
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

// refreshTop shows report, and then the results of next, until ctx ends or the user is refused.
func refreshTop(
	ctx context.Context, screen *process.Screen, report top.Report, q top.Query,
	next func(context.Context) (top.Report, error),
) error {
	screen.Show(fitTop(report, q, screen))
	for wait.Sleep(ctx, topInterval) == nil {
		report, err := next(ctx)
		switch e, ok := errors.AsType[*admin.Error](err); {
		case ok && (e.Code == admin.CodeUnauthenticated || e.Code == admin.CodePermissionDenied):
			return err
		case err != nil:
			screen.Show("still trying: " + output.EscapeLines(err.Error(), "  ") + "\n")
		default:
			screen.Show(fitTop(report, q, screen))
		}
	}
	return nil
}

// fitTop is like formatTop, but shortens names and lists to fit the screen. Each list keeps at least one row.
func fitTop(r top.Report, q top.Query, screen *process.Screen) string {
	const figuresWidth, minNameWidth = 54, 10
	width, lines := screen.Size()
	nameWidth := max(width-figuresWidth, minNameWidth)
	for q.Limit = max(1, min(q.Limit, lines)); ; q.Limit-- {
		if text := formatTop(r, q, nameWidth); q.Limit == 1 || strings.Count(text, "\n") <= lines {
			return text
		}
	}
}

// formatTop returns a report as text. The names are in the last column, because they may be long.
func formatTop(r top.Report, q top.Query, nameWidth int) string {
	var b strings.Builder
	output.Printf(&b, "Per second in the whole cluster, sorted by %s\n", q.Sort)
	for _, m := range r.Members {
		if m.Err != "" {
			output.Printf(&b, "Not counted: %s %s\n", cmp.Or(m.Name, m.ID.String()), m.Err)
		}
	}
	rows := [][]string{topCells(r.Total, "all requests")}
	for _, list := range []struct {
		title string
		rows  []top.Row
	}{{"PREFIXES", r.Prefixes}, {"USERS", r.Users}, {"HOSTS", r.Hosts}, {"KEYS", r.Keys}} {
		if len(list.rows) > 0 {
			rows = append(rows, nil, []string{6: list.title})
		}
		for _, row := range list.rows[:min(len(list.rows), q.Limit)] {
			rows = append(rows, topCells(row.Rates, nameCell(row, nameWidth)))
		}
	}
	b.WriteString("\n")
	output.Table(&b, []string{"#WRITES", "#READS", "#     BYTES", "#READ-TIME", "#EVENTS", "#  WAIT", ""}, rows)
	return b.String()
}

// nameCell returns the name and the client of a row in at most width characters. If they don't fit, it leaves out
// the client, and then the middle of the name.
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

func topCells(r top.Rates, name string) []string {
	size := "-"
	if r.Bytes > 0 {
		size = units.ApproximateSize(max(1, int64(r.Bytes)))
	}
	return []string{rateCell(r.Writes), rateCell(r.Reads), size, timeCell(r.ReadTime), rateCell(r.WatchEvents), timeCell(r.Waited), name}
}

func rateCell(n float64) string {
	switch {
	case n == 0:
		return "-"
	case n < 9.95:
		return fmt.Sprintf("%.1f", n)
	}
	return fmt.Sprintf("%.0f", n)
}

func timeCell(seconds float64) string {
	switch {
	case seconds == 0:
		return "-"
	case seconds < 0.001:
		return "<1 ms"
	case seconds < 1:
		return rateCell(seconds*1000) + " ms"
	}
	return rateCell(seconds) + " s"
}
