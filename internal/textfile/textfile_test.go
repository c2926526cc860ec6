package textfile

import (
	"encoding/binary"
	"fmt"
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

// A secret may be any bytes, so decoding must never replace one.
func TestDecodeKeepsBytesOrFails(t *testing.T) {
	for in, want := range map[string]string{
		"":                          "",
		"a":                         "a",
		"\x01\x80\xff\ufffd\r\n":    "\x01\x80\xff\ufffd\r\n",
		"\ufeff\xff a\u00a0b\ufeff": "\xff a\u00a0b\ufeff",
		inUTF16(binary.BigEndian, strings.Repeat("a😀", 5000)): strings.Repeat("a😀", 5000),
	} {
		if got, err := Decode([]byte(in)); string(got) != want || err != nil {
			t.Errorf("%.20q: %.20q, %v; want %.20q", in, got, err, want)
		}
	}
	for _, in := range []string{"\xff\xfea\x00\n", "\xfe\xff\xd8\x00\x00a", "\xfe\xff\xdc\x00\xdc\x00"} {
		if got, err := Decode([]byte(in)); err == nil {
			t.Errorf("the invalid UTF-16 %q is read as %q", in, got)
		}
	}
}

func TestCheckVisible(t *testing.T) {
	if err := CheckVisible("Zürich\t東京 😀"); err != nil {
		t.Error(err)
	}
	for _, r := range "\x1b\u00a0\u00ad\u200b\u200e\u2028\u3000\u3164\ufe0f\ufeff" {
		if err := CheckVisible("a" + string(r)); err == nil || !strings.HasSuffix(err.Error(), fmt.Sprintf("%U", r)) {
			t.Errorf("%U: %v", r, err)
		}
	}
}

func TestReadSettingsNamesLineAndRemedy(t *testing.T) {
	for content, want := range map[string]string{
		"a: 1\r\nname: Zo\xeb\r\n":         "f:2: the text is not UTF-8; save the file as UTF-8",
		"a\x00:\x00 \x001\x00\n\x00":       "f:1: the text is not UTF-8; save the file as UTF-8",
		"\xff\xfea":                        "f: the text has the byte order mark of UTF-16, but is not valid UTF-16; save it as UTF-8",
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
