package console

import (
	"strings"
	"testing"
)

func TestDiff(t *testing.T) {
	long, near := strings.Repeat("x", 10_000), strings.Repeat("x", contextBytes)
	for _, tt := range []struct{ name, before, after, want string }{
		{"equal", "a", "a", ""},
		{"created", "", "a", "@@ -0,0 +1,1 @@\n+a\n"},
		{"appended line", "a", "a\nb", "@@ -1,1 +1,2 @@\n a\n+b\n"},
		{"final newline", "a", "a\n", "@@ -1,1 +1,1 @@\n-a\n\\ No newline at end of file\n+a\n"},
		{"JSON", `{"a":[],"b":1}`, `{"a":[],"b":2}`, "@@ -1,4 +1,4 @@\n {\n   \"a\": [],\n-  \"b\": 1\n+  \"b\": 2\n }\n"},
		{"space in JSON", `[1]`, `[ 1]`, "@@ -1,1 +1,1 @@\n-[1]\n+[ 1]\n"},
		{"binary", "\xff", "\x00", "@@ from byte 0 @@\n-\"\\xff\"\n+\"\\x00\"\n"},
		{"long line", long + long, long + "y" + long, "@@ from byte 9968 @@\n-\"" + near + near + "\"\n+\"" + near + "y" + near + "\"\n"},
	} {
		if got := Diff([]byte(tt.before), []byte(tt.after)); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// A member computes the diff for any user of the console.
func TestDiffOfLargeValuesIsBounded(t *testing.T) {
	for name, value := range map[string]func(string) string{
		"many lines": func(s string) string { return strings.Repeat(s+"\n", 750_000) },
		"deep JSON":  func(s string) string { return strings.Repeat("[", 9000) + s + strings.Repeat("]", 9000) },
	} {
		for _, before := range []string{"", value("1")} {
			if n := len(Diff([]byte(before), []byte(value("2")))); n == 0 || n > 4<<20 {
				t.Errorf("%s: the diff has %d bytes", name, n)
			}
		}
	}
}
