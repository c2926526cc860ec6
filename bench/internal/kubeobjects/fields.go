package kubeobjects

import (
	"bytes"
	"hash/crc32"
	"strings"
)

const (
	digits    = "0123456789"
	hexDigits = "0123456789abcdef"
	// nameLetters are the characters of the suffixes that Kubernetes generates for names.
	nameLetters = "bcdfghjklmnpqrstvwxz2456789"
)

// varintBytes holds the byte values that can occur in a protobuf varint before its last byte.
var varintBytes = func() string {
	var all [128]byte
	for i := range all {
		all[i] = 0x80 | byte(i)
	}
	return string(all[:])
}()

// field is the byte range of a variable value, such as a UID, in the recorded Kubernetes objects.
type field struct {
	start, end int
	alphabet   string
	checksum   uint32 // of the recorded text
}

// vary overwrites text, the content of f, with random characters, keeping dashes and dots. The result is determined by
// the content and the seed, so two occurrences of a name or UID in a Kubernetes object stay equal.
func (f field) vary(text []byte, seed uint64) {
	state := mix(seed ^ uint64(f.checksum))
	for i, c := range text {
		if c != '-' && c != '.' {
			state = state*6364136223846793005 + 1442695040888963407 // Knuth's linear congruential generator
			text[i] = f.alphabet[state>>32*uint64(len(f.alphabet))>>32]
		}
	}
}

func findFields(data []byte) (fields []field) {
	for at := 0; at < len(data); {
		start, end, alphabet := matchField(data[at:])
		if end > 0 {
			fields = append(fields, field{at + start, at + end, alphabet, crc32.ChecksumIEEE(data[at+start : at+end])})
		}
		at += max(end, 1)
	}
	return fields
}

// matchField checks whether b starts with a variable field, such as a UID. It returns the field's bounds and character
// set, or zero values. It avoids regular expressions, which would take seconds on the sample data.
func matchField(b []byte) (start, end int, alphabet string) {
	switch hex := span(b, hexDigits); {
	case hex == 8 && span(b, hexDigits+"-") >= 36: // a UID
		return 0, 36, hexDigits
	case hex >= 12: // a hash; a protobuf tag after it may look like one more digit
		return 0, hex &^ 3, hexDigits
	case b[0] == '-' && span(b[1:], nameLetters) >= 5 && span(b[1:], hexDigits) < 12: // the suffix of a name
		return 1, 1 + span(b[1:], nameLetters), nameLetters
	case bytes.HasPrefix(b, []byte("10.")) && span(b, digits+".") >= 8: // an address
		return 3, span(b, digits+"."), digits
	case b[0] == 0x08 && len(b) > 6 && b[6] == 0x10 && span(b[1:], varintBytes) == 4: // a time, varied within 24 days
		return 1, 4, varintBytes
	}
	return 0, 0, ""
}

// span returns how many bytes at the start of b are in the alphabet.
func span(b []byte, alphabet string) (n int) {
	for n < len(b) && strings.IndexByte(alphabet, b[n]) >= 0 {
		n++
	}
	return n
}
