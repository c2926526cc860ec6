package cmdline

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Escape replaces control characters and invalid UTF-8 in s with Go escape sequences. It keeps untrusted text, such as
// member names and zones, from moving the terminal's cursor or starting a new line.
func Escape(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsGraphic(r) }) {
		return s
	}
	var b strings.Builder
	for s != "" {
		r, size := utf8.DecodeRuneInString(s)
		char := s[:size]
		if !strconv.IsGraphic(r) || r == utf8.RuneError {
			quoted := strconv.Quote(char)
			char = quoted[1 : len(quoted)-1]
		}
		b.WriteString(char)
		s = s[size:]
	}
	return b.String()
}

// EscapeLines is like Escape, but keeps the line breaks of s. It begins each further line with indent.
func EscapeLines(s, indent string) string {
	lines := strings.Split(s, "\n")
	for i, line := range lines {
		lines[i] = Escape(line)
	}
	return strings.Join(lines, "\n"+indent)
}

// Printf is like [fmt.Fprintf], but escapes the text of each argument.
func Printf(w io.Writer, format string, args ...any) {
	wrapped := make([]any, len(args))
	for i, arg := range args {
		wrapped[i] = escaped{arg}
	}
	fmt.Fprintf(w, format, wrapped...)
}

// escaped is a value whose text is escaped when it is formatted.
type escaped struct{ value any }

// Format implements fmt.Formatter.
func (e escaped) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, Escape(fmt.Sprintf(fmt.FormatString(f, verb), e.value)))
}

// Cell returns the text of a table's cell. It is quoted if it is not one line of
// printable characters.
func Cell(b []byte) string {
	s := string(b)
	if !utf8.Valid(b) || strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}
