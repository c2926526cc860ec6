package cmdline

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/kv/keyrange"
)

// RangeFlags are the flags that extend a key to a range.
type RangeFlags struct{ Prefix, FromKey bool }

// NewRangeFlags registers --prefix and --from-key. verb names the command's action in their help text.
func NewRangeFlags(flags *pflag.FlagSet, verb string) *RangeFlags {
	r := &RangeFlags{}
	flags.BoolVar(&r.Prefix, "prefix", false, verb+" all keys that begin with KEY")
	flags.BoolVar(&r.FromKey, "from-key", false, verb+" KEY and all keys after it")
	return r
}

// Parse returns the key and the range_end of a request for the arguments KEY [END].
func (r *RangeFlags) Parse(args []string) (key, end []byte, err error) {
	key = []byte(args[0])
	switch {
	case r.Prefix && r.FromKey:
		return nil, nil, Usagef("--prefix and --from-key can't be used together")
	case len(args) > 1 && (r.Prefix || r.FromKey):
		return nil, nil, Usagef("unexpected argument %q: with --prefix or --from-key, a range has no END", args[1])
	case len(args) > 1:
		end = []byte(args[1])
	case r.Prefix:
		end = keyrange.Prefix(key).End()
	case r.FromKey:
		end = []byte{0}
	}
	if len(key) == 0 && !r.Prefix && !r.FromKey {
		return nil, nil, Usagef("the key is empty; for all keys, add --from-key")
	}
	if len(key) == 0 {
		key = []byte{0} // the smallest key
	}
	return key, end, nil
}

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
