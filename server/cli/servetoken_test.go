package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// fileWith returns the name of a new file.
func fileWith(t testing.TB, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestServeNeverPrintsAToken(t *testing.T) {
	token := muster.NewToken(0)
	for _, tt := range []struct {
		want string
		args []string
	}{
		{"cut short", []string{"--token", token[:60]}},
		{"cut short", []string{"--token-file", fileWith(t, token[:60])}},
		{"empty", []string{"--token-file", fileWith(t, "\n")}},
		{"empty", []string{"--token-file="}},
		{"empty", []string{"--token="}},
		{"not the name of a file", []string{"--token-file", token}},
		{"no such file", []string{"--join-token-file", token}},
		{"unexpected argument", []string{token}},
		{"different cluster tokens", []string{"--token", token, "--token-file", fileWith(t, muster.NewToken(0))}},
		{"--cert-ttl", []string{"--token", token, "--cert-ttl=1s"}},
	} {
		base := []string{"serve", "--single", "--data-dir", t.TempDir(), "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0"}
		code, _, stderr := runMuster(nil, append(base, tt.args...)...)
		if code != cmdline.ExitUsage || !strings.Contains(stderr, tt.want) || strings.Contains(stderr, token[10:30]) {
			t.Errorf("%v: exit %d, %s; want %q", tt.args, code, stderr, tt.want)
		}
	}
}
