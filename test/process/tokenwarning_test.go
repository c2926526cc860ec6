package process

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestTokenFromTheEnvironmentIsWarnedOf(t *testing.T) {
	t.Parallel()
	token, _ := muster(t, "token", "new")
	file := filepath.Join(t.TempDir(), "token")
	chmod := func(mode os.FileMode) {
		if err := os.Chmod(file, mode); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	chmod(0o644)
	ms := formed(t)
	m := ms[0]
	m.term()
	m.Prefix = []string{"env", "MUSTER_TOKEN_FILE=" + file}
	m.start()
	for _, warning := range []string{
		"environment variable MUSTER_TOKEN_FILE.*for good.*restart this member without the token",
		"other users can read the cluster token file",
	} {
		eventually(t, "the member warns: "+warning, func() bool { return regexp.MustCompile("WARN.*" + warning).MatchString(m.Output()) })
	}
	for mode, want := range map[os.FileMode]bool{0o644: true, 0o640: false} {
		chmod(mode)
		if out, _ := muster(t, "why", "--endpoint", m.Client, "--token-file", file); strings.Contains(out, "other users can read") != want {
			t.Errorf("mode %o: %s", mode, out)
		}
	}

	m.term() // the advice works
	m.Prefix = nil
	m.start()
	ready(t, ms...)
}
