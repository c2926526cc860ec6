package setting

import (
	"unicode/utf8"

	"github.com/musterhq/muster/internal/wording"
)

// MaxName limits a name or an address, and MaxList a list of them, in bytes. The limits ensure that all members' names
// and addresses fit in one message and in a snapshot manifest.
const (
	MaxName = 1 << 10
	MaxList = 64 << 10
)

// CheckText reports a fault if s is longer than limit bytes or is not valid UTF-8. Such a setting can't be stored or
// sent to other members.
func CheckText(fault func(string, ...any), what wording.Name, s string, limit int) {
	switch {
	case len(s) > limit:
		fault("%s has %d bytes: at most %d", what, len(s), limit)
	case !utf8.ValidString(s): // JSON would change it
		fault("%s %.200q is not valid UTF-8", what, s)
	}
}
