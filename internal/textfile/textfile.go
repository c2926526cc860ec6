// Package textfile reads text files, tolerating the byte order marks, UTF-16 encoding and line endings that various
// editors and shells produce.
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// MaxSettings is the size limit for files of settings, in bytes.
const MaxSettings = 1 << 20

// ReadSettings reads a file of settings and decodes it with [Decode]. If the file has characters
// in another encoding, the error names the line.
func ReadSettings(path string) (string, error) {
	b, err := ReadLimited(path, MaxSettings)
	if err != nil {
		return "", err
	}
	text, err := Decode(b)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	n := 0
	for line := range strings.Lines(text) {
		n++
		if err := CheckLine(line); err != nil {
			return "", fmt.Errorf("%s:%d: %w", path, n, err)
		}
	}
	return text, nil
}

// Decode converts text to UTF-8 with "\n" as line endings. UTF-16 must have a byte order mark.
// No-break spaces become ordinary spaces, except in quotation marks. Use [CheckLine] to detect
// other encodings.
func Decode(b []byte) (string, error) {
	b, err := Unmark(b)
	if err != nil {
		return "", err
	}
	return plainSpaces(UnixLines(string(b))), nil
}

// plainSpaces converts the Unicode spaces that word processors insert (no-break, figure and ideographic) to ASCII
// spaces. Single-line quoted strings are left alone.
func plainSpaces(text string) string {
	if !strings.ContainsAny(text, otherSpaces) {
		return text
	}
	var out strings.Builder
	for line := range strings.Lines(text) {
		for line != "" {
			plain, quoted := line, ""
			if i := strings.IndexAny(line, `"'`); i >= 0 {
				if end := strings.IndexByte(line[i+1:], line[i]); end >= 0 {
					plain, quoted = line[:i], line[i:i+end+2]
				}
			}
			out.WriteString(spaces.Replace(plain))
			out.WriteString(quoted)
			line = line[len(plain)+len(quoted):]
		}
	}
	return out.String()
}

const otherSpaces = "\u00a0\u2007\u202f\u3000"

var spaces = strings.NewReplacer("\u00a0", " ", "\u2007", " ", "\u202f", " ", "\u3000", " ")

// CheckLine returns an error if a line is not UTF-8 text.
func CheckLine(line string) error {
	if strings.Contains(line, "\x00") {
		return errors.New("there is a zero byte, as in UTF-16 without a byte order mark; save the file as UTF-8")
	}
	for i, r := range line {
		if r == utf8.RuneError && !strings.HasPrefix(line[i:], string(utf8.RuneError)) {
			return fmt.Errorf("byte 0x%02x is not UTF-8; save the file as UTF-8", line[i])
		}
	}
	return nil
}

// ReadLimited reads a file. It returns an error if the file has more than limit bytes.
func ReadLimited(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s has more than %d KiB, the limit for such a file", path, limit>>10)
	}
	return b, nil
}

// Unmark removes a byte order mark. Text that has the mark of UTF-16 becomes
// UTF-8; other bytes stay as they are.
func Unmark(b []byte) ([]byte, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(b, []byte("\xef\xbb\xbf")):
		return b[3:], nil
	case bytes.HasPrefix(b, []byte("\xff\xfe")):
		order = binary.LittleEndian
	case bytes.HasPrefix(b, []byte("\xfe\xff")):
		order = binary.BigEndian
	default:
		return b, nil
	}
	if len(b)%2 != 0 {
		return nil, errors.New("the file has a UTF-16 byte order mark, but has an odd number of bytes; save it as UTF-8")
	}
	var units []uint16
	for i := 2; i < len(b); i += 2 {
		units = append(units, order.Uint16(b[i:]))
	}
	return []byte(string(utf16.Decode(units))), nil
}

// UnixLines converts the line endings "\r\n" and "\r" to "\n".
func UnixLines(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "\r\n", "\n"), "\r", "\n")
}
