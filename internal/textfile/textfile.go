// Package textfile reads text in UTF-8, or in UTF-16 with a byte order mark.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf8"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxSettings is the size limit for files of settings, in bytes.
const MaxSettings = 1 << 20

// NewReader returns a reader that removes a byte order mark from r, and converts UTF-16 to UTF-8. Input without a mark
// is unchanged. The first read waits for three bytes.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, encoding.BOMOverride(transform.Nop))
}

// Decode is like [NewReader] for a slice, but returns an error for invalid UTF-16. The decoder puts U+FFFD in place of
// invalid bytes, which would silently change a secret.
func Decode(b []byte) ([]byte, error) {
	text, err := io.ReadAll(NewReader(bytes.NewReader(b)))
	if replacement := []byte("\ufffd"); bytes.Count(text, replacement) > bytes.Count(b, replacement) {
		return nil, errors.New("the text has the byte order mark of UTF-16, but is not valid UTF-16; save it as UTF-8")
	}
	return text, err
}

// Read reads a file and decodes it with [Decode]. It returns an error if the file has more than limit bytes.
func Read(path string, limit int64) ([]byte, error) {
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
	if b, err = Decode(b); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return b, nil
}

// ReadSettings returns the text of a file of settings, with "\n" as its line ending. If the text is not UTF-8, the error
// names the line.
func ReadSettings(path string) (string, error) {
	b, err := Read(path, MaxSettings)
	if err != nil {
		return "", err
	}
	lines := Lines(b)
	for i, line := range lines {
		if err := CheckUTF8(line); err != nil {
			return "", fmt.Errorf("%s:%d: %w", path, i+1, err)
		}
	}
	return strings.Join(lines, "\n"), nil
}

// Lines splits text at each "\n", "\r\n" or "\r".
func Lines(text []byte) []string {
	return strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(text)), "\n")
}

// CheckUTF8 returns an error if s is not UTF-8 or has a zero byte, as UTF-16 without a byte order mark does.
func CheckUTF8(s string) error {
	if !utf8.ValidString(s) || strings.Contains(s, "\x00") {
		return errors.New("the text is not UTF-8; save the file as UTF-8")
	}
	return nil
}

// CheckVisible returns an error if s has a character that looks like a space or like nothing, other than the space and
// the tab. The text of the error is meant to follow a subject, as in: the line has the invisible character U+200B.
func CheckVisible(s string) error {
	for _, r := range s {
		ignorable := unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector)
		if ignorable || !unicode.IsPrint(r) && r != '\t' {
			return fmt.Errorf("has the invisible character %U", r)
		}
	}
	return nil
}
