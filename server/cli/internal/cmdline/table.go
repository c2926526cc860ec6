package cmdline

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"
)

// MaxColumnWidth is the maximum width to which a table column is padded. A wider cell shifts the rest of its own row,
// instead of widening every row.
const MaxColumnWidth = 64

// Table prints rows below a header, and escapes their cells. Columns whose header begins with "#"
// hold numbers and are aligned to the right.
func Table(w io.Writer, header []string, rows [][]string) {
	width := make([]int, len(header))
	right := make([]bool, len(header))
	head := make([]string, len(header))
	for i, h := range header {
		head[i], right[i] = strings.CutPrefix(h, "#")
	}
	rows = append([][]string{head}, rows...)
	for _, row := range rows {
		for i, cell := range row {
			if n := utf8.RuneCountInString(Escape(cell)); n <= MaxColumnWidth {
				width[i] = max(width[i], n)
			}
		}
	}
	for _, row := range rows {
		var line strings.Builder
		for i, cell := range row {
			cell = Escape(cell)
			padding := strings.Repeat(" ", max(0, width[i]-utf8.RuneCountInString(cell)))
			if right[i] {
				line.WriteString(padding + cell + "  ")
			} else {
				line.WriteString(cell + padding + "  ")
			}
		}
		fmt.Fprintln(w, strings.TrimRight(line.String(), " "))
	}
}

// Dash returns the table cell s, or "-" if s is empty.
func Dash(s string) string { return cmp.Or(s, "-") }

// Field prints a line with a name and a value.
func Field(w io.Writer, name, format string, args ...any) {
	Printf(w, "%-12s %s\n", name, fmt.Sprintf(format, args...))
}
