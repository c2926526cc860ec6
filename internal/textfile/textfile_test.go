package textfile

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// inUTF16 returns text in UTF-16 with its byte order mark.
func inUTF16(order binary.AppendByteOrder, text string) string {
	b := order.AppendUint16(nil, 0xfeff)
	for _, u := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, u)
	}
	return string(b)
}

func TestReadSettings(t *testing.T) {
	const text = "name: Zoë 😀\nzone: a\n"
	for name, content := range map[string]string{
		"as it is":             text,
		"byte order mark":      "\ufeff" + text,
		"UTF-16 little endian": inUTF16(binary.LittleEndian, text),
		"UTF-16 big endian":    inUTF16(binary.BigEndian, text),
		"Windows line endings": strings.ReplaceAll(text, "\n", "\r\n"),
		"old Mac line endings": strings.ReplaceAll(text, "\n", "\r"),
		"no-break spaces":      strings.ReplaceAll(text, " ", "\u00a0"),
		"other spaces":         strings.Replace(strings.Replace(text, " ", "\u202f", 1), " ", "\u3000", 1),
	} {
		path := filepath.Join(t.TempDir(), "f")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadSettings(path); got != text || err != nil {
			t.Errorf("%s: %q, %v; want %q", name, got, err, text)
		}
	}
}

// TestQuotedSpacesStay: a path may have a no-break space in it.
func TestQuotedSpacesStay(t *testing.T) {
	const text = "a:\u00a0\"/my\u00a0data\"\u00a0# it's\nb:\u00a0'x\u00a0y'\n"
	const want = "a: \"/my\u00a0data\" # it's\nb: 'x\u00a0y'\n"
	if got, err := Decode([]byte(text)); got != want || err != nil {
		t.Errorf("%q, %v; want %q", got, err, want)
	}
}

func TestReadSettingsNamesLineAndRemedy(t *testing.T) {
	for content, want := range map[string]string{
		"a: 1\r\nname: Zo\xeb\r\n":         "f:2: byte 0xeb is not UTF-8; save the file as UTF-8",
		"a\x00:\x00 \x001\x00\n\x00":       "f:1: there is a zero byte, as in UTF-16 without a byte order mark; save the file as UTF-8",
		"\xff\xfea":                        "f: the file has a UTF-16 byte order mark, but has an odd number of bytes; save it as UTF-8",
		strings.Repeat("#", MaxSettings+1): "f has more than 1024 KiB, the limit for such a file",
	} {
		t.Chdir(t.TempDir())
		if err := os.WriteFile("f", []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := ReadSettings("f"); err == nil || err.Error() != want {
			t.Errorf("%.20q: %v; want %s", content, err, want)
		}
	}
	if _, err := ReadSettings("/dev/zero"); err == nil || !strings.Contains(err.Error(), "has more than") {
		t.Errorf("a file without an end: %v", err)
	}
}
