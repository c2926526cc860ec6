package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cmd/muster/internal/container"
	"github.com/musterhq/muster/cmd/muster/internal/exit"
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

func TestServeFindsItsToken(t *testing.T) {
	token := muster.NewToken(0)
	utf16 := "\xff\xfe" + strings.Join(strings.Split(token+"\r\n", ""), "\x00") + "\x00"
	etcdTLS := []string{"--etcd-flags", "--listen-client-urls=https://127.0.0.1:1", "--listen-peer-urls=https://127.0.0.1:2"}
	for name, m := range map[string]container.Member{
		"CRLF and spaces": {Args: []string{"--token-file", fileWith(t, "  "+token+" \r\n\r\n")}},
		"BOM":             {Args: []string{"--token-file", fileWith(t, "\xef\xbb\xbf"+token)}},
		"UTF-16":          {Args: []string{"--token-file", fileWith(t, utf16)}},
		"variable":        {Env: map[string]string{"MUSTER_TOKEN": token + "\n"}},
		"both":            {Args: []string{"--token-file", fileWith(t, token)}, Env: map[string]string{"MUSTER_TOKEN": token}},
		"etcd's flags":    {Args: []string{"--etcd-flags"}, Env: map[string]string{"MUSTER_TOKEN_FILE": fileWith(t, token)}},
		"etcd's https":    {Args: etcdTLS, Env: map[string]string{"MUSTER_TOKEN": token}},
	} {
		m.Dir = "."
		cfg, err := memberConfig(m)
		if err != nil || cfg.Node.Token != token || cfg.HTTP.CORS != nil || cfg.HTTP.HostWhitelist != nil {
			t.Errorf("%s: token %q, %+v, %v", name, cfg.Node.Token, cfg.HTTP, err)
		}
	}
	for _, args := range [][]string{nil, {"--token", token, "--cors=*", "--host-whitelist=*"}} {
		cfg, err := memberConfig(container.Member{Args: args, Dir: "."})
		if all := []string{"*"}; err != nil || !slices.Equal(cfg.HTTP.CORS, all) || !slices.Equal(cfg.HTTP.HostWhitelist, all) {
			t.Errorf("%v: %+v, %v", args, cfg.HTTP, err)
		}
	}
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
		{"different tokens", []string{"--token", token, "--token-file", fileWith(t, muster.NewToken(0))}},
		{"--cert-ttl", []string{"--token", token, "--cert-ttl=1s"}},
	} {
		base := []string{"serve", "--single", "--data-dir", t.TempDir(), "--listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0"}
		code, _, stderr := runMuster(nil, append(base, tt.args...)...)
		if code != exit.Usage || !strings.Contains(stderr, tt.want) || strings.Contains(stderr, token[10:30]) {
			t.Errorf("%v: exit %d, %s; want %q", tt.args, code, stderr, tt.want)
		}
	}
}
