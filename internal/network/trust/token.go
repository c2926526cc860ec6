package trust

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"

	"github.com/musterhq/muster/internal/wording"
)

// The text of a cluster token is TokenPrefix and these bytes in base32:
//
//	expiry in Unix seconds, uint64 BE, 0 for never | 32 random bytes | 5 bytes of their SHA-256
const (
	TokenPrefix = "muster1-"

	tokenBytes    = 8 + 32
	checksumBytes = 5
	tokenLength   = len(TokenPrefix) + (tokenBytes+checksumBytes)*8/5
)

var tokenEncoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// Token is a parsed cluster token. The expiry is part of the secret from which its keys are derived, so the holder of
// a token can't change the expiry.
type Token struct {
	secret secret
	id     string // derived once, because every handshake uses it
}

func tokenOf(s secret) Token { return Token{s, s.id()} }

// NewToken returns the text of a random cluster token. With the zero time, it never expires.
func NewToken(expires time.Time) string {
	b := make([]byte, tokenBytes)
	if !expires.IsZero() {
		binary.BigEndian.PutUint64(b, uint64(max(expires.Unix(), 1)))
	}
	_, _ = rand.Read(b[8:]) // never fails
	return TokenPrefix + tokenEncoding.EncodeToString(append(b, checksum(b)...))
}

func checksum(b []byte) []byte {
	sum := sha256.Sum256(b)
	return sum[:checksumBytes]
}

// ParseToken parses the text of a cluster token. It ignores white space, a byte order mark and the case of letters.
// Its errors never contain a part of the text.
func ParseToken(text string) (Token, error) {
	text = strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r == '\ufeff' {
			return -1
		}
		return unicode.ToLower(r)
	}, text)
	encoded, hasPrefix := strings.CutPrefix(text, TokenPrefix)
	length := len([]rune(text))
	switch {
	case text == "":
		return Token{}, errors.New("the token is empty")
	case strings.Count(text, TokenPrefix) > 1:
		return Token{}, errors.New("there are several tokens; a node has one")
	case strings.HasPrefix(text, witnessPrefix):
		return parseWitnessToken(text[len(witnessPrefix):])
	case length < tokenLength && (hasPrefix || strings.HasPrefix(TokenPrefix, text)):
		return Token{}, fmt.Errorf("the token is cut short: it has %d of %d characters", length, tokenLength)
	case !hasPrefix && length == tokenLength:
		return Token{}, fmt.Errorf("the token is mistyped: it must begin with %q", TokenPrefix)
	case !hasPrefix:
		return Token{}, wording.Errorf("this is not a cluster token, which begins with %q; `muster token new` prints one",
			TokenPrefix)
	case length > tokenLength:
		return Token{}, fmt.Errorf("the token is too long: it has %d characters instead of %d", length, tokenLength)
	}
	b, ok := decodeChecked(encoded)
	if !ok || len(b) != tokenBytes {
		return Token{}, errors.New("the token is mistyped: its checksum doesn't match")
	}
	return tokenOf(b), nil
}

// decodeChecked decodes a token's secret, and reports whether its checksum matches. The checksum catches typos: any
// byte string is a valid secret, so a mistyped token would otherwise look like another cluster's token.
func decodeChecked(encoded string) (_ secret, ok bool) {
	b, err := tokenEncoding.DecodeString(encoded)
	n := len(b) - checksumBytes
	if err != nil || n < 0 {
		return nil, false
	}
	return b[:n], bytes.Equal(b[n:], checksum(b[:n]))
}

// ID returns the name of the cluster token in lists and messages. It reveals nothing of the token.
func (t Token) ID() string { return t.id }

// Expires returns when the cluster token expires, or the zero time if it doesn't.
func (t Token) Expires() time.Time {
	seconds := binary.BigEndian.Uint64(t.secret)
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(int64(min(seconds, uint64(endOfTime.Unix()))), 0).UTC()
}

// CheckExpiry returns an error if the cluster token has expired.
func (t Token) CheckExpiry(now time.Time) error {
	if !expired(t.Expires(), now) {
		return nil
	}
	return wording.Errorf("the token %s expired at %s (this machine's clock shows %s); `muster token create` prints a new one",
		t.ID(), t.Expires().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
}

func expired(expires, now time.Time) bool { return !expires.IsZero() && !now.Before(expires) }

// ContainsToken reports whether text contains something that has the prefix and the length of a cluster token.
func ContainsToken(text string) bool {
	_, rest, found := strings.Cut(text, TokenPrefix)
	return found && len(TokenPrefix)+len(rest) >= tokenLength
}
