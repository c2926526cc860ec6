package cmdline

import (
	"strings"
	"testing"
)

func TestEscape(t *testing.T) {
	for in, want := range map[string]string{
		`zürich "1" \ 東京`:    `zürich "1" \ 東京`,
		"a\x1b[2J\r\n\t\x7f": `a\x1b[2J\r\n\t\x7f`,
		"\xff\u009b\u202e\"": `\xff\u009b\u202e"`,
	} {
		if got := Escape(in); got != want {
			t.Errorf("escape(%q) = %s, want %s", in, got, want)
		}
	}
}

func TestOneLargeCellDoesNotWidenOtherRows(t *testing.T) {
	var out strings.Builder
	large := strings.Repeat("x", 1<<20)
	Table(&out, []string{"KEY", "#SIZE"}, [][]string{{"a", "1"}, {large, "2"}, {"long", "3"}})
	if want := "KEY   SIZE\na        1\n" + large + "     2\nlong     3\n"; out.String() != want {
		t.Errorf("got %d bytes, want %d", out.Len(), len(want))
	}
}
