package wording

import "testing"

func TestQuote(t *testing.T) {
	for word, want := range map[string]string{
		"10.0.0.4:2380":   "10.0.0.4:2380",
		"[::1]:2380":      "'[::1]:2380'",
		"it's $HOME":      `'it'\''s $HOME'`,
		"s3://zürich/a=b": "s3://zürich/a=b",
		"=ls":             "'=ls'",
		"a\n":             "'a\n'",
		"":                "''",
	} {
		if got := ShellQuote(word); got != want {
			t.Errorf("Quote(%q) = %s, want %s", word, got, want)
		}
	}
}
