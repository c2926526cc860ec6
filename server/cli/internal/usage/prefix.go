package usage

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// ambiguousEdge matches a space that a table would hide, and a dash that would begin a flag.
var ambiguousEdge = regexp.MustCompile(`^[ -]| $`)

// FormatPrefix returns a key or a prefix for a table, escaped as in a Go string. [ParsePrefix] reverses it.
func FormatPrefix(prefix string) string {
	quoted := strconv.Quote(prefix)
	return ambiguousEdge.ReplaceAllStringFunc(quoted[1:len(quoted)-1], func(c string) string { return fmt.Sprintf(`\x%x`, c) })
}

// ParsePrefix returns the prefix that a table, a message or JSON prints as arg. It returns arg itself if no prefix is
// printed that way, so that a name such as `CORP\joe` needs no escapes.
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
