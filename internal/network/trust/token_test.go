package trust

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func TestParseTokenNamesTheFault(t *testing.T) {
	good := NewToken(time.Time{})
	for text, want := range map[string]string{
		good:                                 "",
		"\ufeff\r\n\t" + good + " \r\n\r\n":  "",
		good[:40] + "\n" + good[40:]:         "",
		strings.ToUpper(good):                "",
		" \n":                                "empty",
		"must":                               "cut short",
		good[:len(good)-1]:                   "cut short",
		good + "a":                           "too long",
		good + "\n" + good:                   "several",
		"n" + good[1:]:                       "mistyped",
		good[:30] + "0" + good[31:]:          "mistyped",
		good[:30] + "é" + good[31:]:          "mistyped",
		"c2l4dGVlbiBieXRlcyBvciBtb3JlCg==\n": "not a cluster token",
	} {
		token, err := ParseToken(text)
		switch {
		case want == "" && (err != nil || token.ID() != must(ParseToken(good)).ID()):
			t.Errorf("%q: %v", text, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestEveryTypoIsNoticed(t *testing.T) {
	depth.NoRace(t)
	good := NewToken(time.Now())
	for i := range good {
		for _, c := range "abcdefghijklmnopqrstuvwxyz234567" {
			if _, err := ParseToken(good[:i] + string(c) + good[i+1:]); err == nil && c != rune(good[i]) {
				t.Fatalf("%q at position %d was not noticed", c, i)
			}
		}
	}
}

// TestExpiryCannotBeChanged: a token with another expiry is another token.
func TestExpiryCannotBeChanged(t *testing.T) {
	expires := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	token := must(ParseToken(NewToken(expires)))
	if !token.Expires().Equal(expires) || token.CheckExpiry(expires.Add(-time.Second)) != nil || token.CheckExpiry(expires) == nil {
		t.Errorf("the token expires at %s", token.Expires())
	}
	withoutExpiry := bytes.Clone(token.secret)
	clear(withoutExpiry[:8])
	extended := tokenOf(withoutExpiry)
	if extended.ID() == token.ID() || extended.secret.signer(forNodes).cert.Equal(token.secret.signer(forNodes).cert) {
		t.Error("the keys don't depend on the expiry")
	}
}

func FuzzParseToken(f *testing.F) {
	b := bytes.Repeat([]byte{0xfe}, tokenBytes)
	good := TokenPrefix + tokenEncoding.EncodeToString(append(b, checksum(b)...))
	for _, seed := range []string{good, good[:20], "\ufeff" + good + "\r\n", good + good, ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			if len(text) > 40 && strings.Contains(err.Error(), text[len(text)-40:]) {
				t.Errorf("the error repeats the input: %v", err)
			}
			return
		}
		again := TokenPrefix + tokenEncoding.EncodeToString(append(bytes.Clone(token.secret), checksum(token.secret)...))
		if clean := strings.ToLower(strings.Join(strings.Fields(strings.ReplaceAll(text, "\ufeff", "")), "")); clean != again {
			t.Errorf("%q was parsed as %q", text, again)
		}
		if _, err := token.Expires().MarshalJSON(); err != nil {
			t.Error(err)
		}
	})
}
