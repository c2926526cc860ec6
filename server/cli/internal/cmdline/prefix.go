package cmdline

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// ambiguousEdge matches a leading or trailing space, which a table hides, and a leading dash, which looks like a flag.
var ambiguousEdge = regexp.MustCompile(`^[ -]| $`)

// FormatPrefix returns a key or a prefix for a table, escaped as in a Go string. [ParsePrefix] reverses it.
func FormatPrefix(prefix string) string {
	quoted := strconv.Quote(prefix)
	return ambiguousEdge.ReplaceAllStringFunc(quoted[1:len(quoted)-1], func(c string) string { return fmt.Sprintf(`\x%x`, c) })
}

// ParsePrefix unescapes a key prefix that was copied from muster's output. If arg is not a valid escaped prefix, it is
// returned unchanged, so that a name such as `CORP\joe` needs no escapes.
func ParsePrefix(arg string) string {
	if prefix, err := strconv.Unquote(arg); err == nil && strings.HasPrefix(arg, `"`) {
		return prefix
	}
	quoted := `"` + arg + `"`
	if prefix, err := strconv.Unquote(quoted); err == nil && (strconv.Quote(prefix) == quoted || FormatPrefix(prefix) == arg) {
		return prefix
	}
	return arg
}
