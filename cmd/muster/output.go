package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"
)

// output prints the result of a command in the format of the flag --output.
type output struct {
	io.Writer
	format string
}

// newOutput registers the flag --output.
func (a *app) newOutput(flags *pflag.FlagSet) *output {
	o := &output{Writer: a.out, format: "table"}
	flags.VarP(o, "output", "o", "format of the output: table or json")
	return o
}

// Set implements pflag.Value.
func (o *output) Set(s string) error {
	if s != "table" && s != "json" {
		return errors.New("want table or json")
	}
	o.format = s
	return nil
}

// String implements pflag.Value.
func (o *output) String() string { return o.format }

// Type implements pflag.Value.
func (o *output) Type() string { return "string" }

func (o *output) json() bool { return o.format == "json" }

// print prints v as JSON, or calls text to print it for people.
func (o *output) print(v any, text func(io.Writer)) error {
	if o.json() {
		enc := json.NewEncoder(o)
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	text(o)
	return nil
}

// newProgress returns a function that prints a line to standard error, at most once a
// second. It prints nothing in the first second.
func (a *app) newProgress() func(format string, args ...any) {
	printed := time.Now()
	return func(format string, args ...any) {
		if time.Since(printed) >= time.Second {
			printed = time.Now()
			printf(a.err, format+"\n", args...)
		}
	}
}

// newStepProgress is like newProgress, but doesn't print the same line twice in a row. It is for work that
// may take hours.
func (a *app) newStepProgress() func(format string, args ...any) {
	printed, last := time.Now(), ""
	return func(format string, args ...any) {
		if time.Since(printed) < time.Second {
			return
		}
		if line := fmt.Sprintf(format, args...); line != last {
			printed, last = time.Now(), line
			printf(a.err, "%s\n", line)
		}
	}
}

// maxColumnWidth is the width of the widest cell to which the other cells of its column are padded.
// A wider cell shifts the rest of its own row, so that it doesn't add its size to every row.
const maxColumnWidth = 64

// table prints rows below a header, and escapes their cells. Columns whose header begins with "#"
// hold numbers and are aligned to the right.
func table(w io.Writer, header []string, rows [][]string) {
	width := make([]int, len(header))
	right := make([]bool, len(header))
	head := make([]string, len(header))
	for i, h := range header {
		head[i], right[i] = strings.CutPrefix(h, "#")
	}
	rows = append([][]string{head}, rows...)
	for _, row := range rows {
		for i, cell := range row {
			if n := utf8.RuneCountInString(escape(cell)); n <= maxColumnWidth {
				width[i] = max(width[i], n)
			}
		}
	}
	for _, row := range rows {
		var line strings.Builder
		for i, cell := range row {
			cell = escape(cell)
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

// dash returns "-" for an empty cell of a table.
func dash(s string) string { return cmp.Or(s, "-") }
