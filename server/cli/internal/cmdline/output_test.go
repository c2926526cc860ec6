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

func TestColumnsContinueAfterAnEmptyRow(t *testing.T) {
	var out strings.Builder
	Table(&out, []string{"KEY", "SIZE", ""}, [][]string{{"ü", "1", ""}, nil, {"a\tb\n", "22", "note"}})
	const want = `KEY     SIZE
ü       1

a\tb\n  22    note
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", &out, want)
	}
}
