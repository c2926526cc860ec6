package cmdline

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Table prints rows below a header, and escapes their cells. A nil row is an empty line.
func Table(w io.Writer, header []string, rows [][]string) {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{header}, rows...) {
		cells := make([]string, len(header)) // tabwriter would end a column at a row that lacks its cell
		for i, cell := range row {
			cells[i] = Escape(cell)
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))
	}
	_ = table.Flush() // writes to memory
	for line := range strings.Lines(text.String()) {
		fmt.Fprintln(w, strings.TrimRight(line, " \n"))
	}
}

// Dash returns the table cell s, or "-" if s is empty.
func Dash(s string) string { return cmp.Or(s, "-") }

// Field prints a line with a name and a value.
func Field(w io.Writer, name, format string, args ...any) {
	Printf(w, "%-12s %s\n", name, fmt.Sprintf(format, args...))
}
