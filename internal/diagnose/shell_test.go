package diagnose

import "testing"

func TestShellWord(t *testing.T) {
	for word, want := range map[string]string{
		"10.0.0.4:2380": "10.0.0.4:2380",
		"[::1]:2380":    "'[::1]:2380'",
		"it's $HOME":    `'it'\''s $HOME'`,
		"":              "''",
	} {
		if got := ShellWord(word); got != want {
			t.Errorf("ShellWord(%q) = %s, want %s", word, got, want)
		}
	}
}
