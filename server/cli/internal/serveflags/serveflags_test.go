package serveflags

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/server"
)

// parse returns the configuration for a command line.
func parse(t *testing.T, args ...string) (server.Config, error) {
	t.Helper()
	set := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	f := New(set)
	if err := set.Parse(args); err != nil {
		t.Fatal(err)
	}
	return f.ServerConfig(nil)
}

func TestStoreFlags(t *testing.T) {
	cfg, err := parse(t)
	if err != nil || cfg.Limits.TxnOps != 128 || cfg.Limits.RequestBytes != 3<<19 || cfg.AutoCompaction != (server.AutoCompaction{}) {
		t.Errorf("by default %+v, %v; want etcd's defaults", cfg, err)
	}
	cfg, err = parse(t, "--max-txn-ops=7", "--max-request-bytes=1000", "--cache-bytes=5000000", "--auto-compaction-retention=90s")
	if want := (server.AutoCompaction{Period: 90 * time.Second}); err != nil || cfg.Limits.TxnOps != 7 ||
		cfg.Limits.RequestBytes != 1000 || cfg.CacheBytes != 5e6 || cfg.AutoCompaction != want {
		t.Errorf("%+v, %v", cfg, err)
	}
	for _, bad := range []string{"--max-txn-ops=0", "--max-request-bytes=0", "--cache-bytes=1", "--auto-compaction-mode=hourly"} {
		name, _, _ := strings.Cut(bad, "=")
		if _, err := parse(t, bad); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

// A file that is missing or empty must not leave the cluster open.
func TestRootPasswordFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	for _, name := range []string{path, ""} {
		if _, err := parse(t, "--root-password-file", name); err == nil {
			t.Errorf("the missing file %q is accepted", name)
		}
	}
	for content, want := range map[string]string{
		" a:b $c\r\n": " a:b $c", "\ufeff\nab\n\n": "ab", "\xff\xfea\x00b\x00\r\x00\n\x00": "ab", "\n": "", "": "",
		"# note\nab\n": "", "a\x00b\x00": "", "caf\xe9": "", "a\u00a0b\u200b\n": "a\u00a0b\u200b", "\xff\xfea\x00b": "",
	} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if cfg, err := parse(t, "--root-password-file", path); cfg.Auth.RootPassword != want || (err != nil) != (want == "") {
			t.Errorf("%q: %q, %v; want %q", content, cfg.Auth.RootPassword, err, want)
		}
	}
}

func TestRetentionOverridesTheInitialOne(t *testing.T) {
	for flag, want := range map[string]server.AutoCompaction{
		"--auto-compaction-mode=revision": {Period: time.Hour, Initial: true},
		"--auto-compaction-retention=0":   {},
		"--auto-compaction-retention=1m":  {Period: time.Minute},
	} {
		if cfg, err := parse(t, "--initial-auto-compaction-retention=1h", flag); err != nil || cfg.AutoCompaction != want {
			t.Errorf("%s: %+v, %v; want %+v", flag, cfg.AutoCompaction, err, want)
		}
	}
}

func TestJoinTokenFileFromOtherPrograms(t *testing.T) {
	for content, want := range map[string]string{
		"0123456789abcdef\n":                  "0123456789abcdef",
		"\ufeff0123456789abcdef\r\n":          "0123456789abcdef",
		"\xfe\xff\x000\x001\x002\x00\r\x00\n": "012",
		"\x01\x80\xff binary":                 "\x01\x80\xff binary",
	} {
		path := filepath.Join(t.TempDir(), "token")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if cfg, err := parse(t, "--join-token-file", path); strings.TrimSpace(cfg.Node.JoinToken) != want || err != nil {
			t.Errorf("%q: %q, %v; want %q", content, cfg.Node.JoinToken, err, want)
		}
	}
}

// TestPrintUsage: the long help lists every flag once, in groups, and the short help only
// the common flags.
func TestPrintUsage(t *testing.T) {
	var short, long strings.Builder
	if err := PrintUsage(&short, "muster serve", false); err != nil {
		t.Fatal(err)
	}
	if strings.Count(short.String(), "\n      --") != len(common) || !strings.Contains(short.String(), "--help-all") {
		t.Errorf("want %d flags:\n%s", len(common), &short)
	}
	if err := PrintUsage(&long, "muster serve", true); err != nil {
		t.Fatal(err)
	}
	set := pflag.NewFlagSet("", pflag.ContinueOnError)
	New(set)
	set.VisitAll(func(f *pflag.Flag) {
		start := "\n      --" + f.Name
		if n := strings.Count(long.String(), start+" ") + strings.Count(long.String(), start+"[=true|false] "); n != 1 {
			t.Errorf("--%s is shown %d times", f.Name, n)
		}
	})
	last := 0
	for _, g := range groups {
		i := strings.Index(long.String(), "\n"+g.title+":\n")
		if i <= last {
			t.Errorf("%q is at %d, after %d", g.title, i, last)
		}
		last = i
	}
	for line := range strings.Lines(long.String()) {
		if len(line) > helpWidth+20 { // words are not divided
			t.Errorf("%d characters: %s", len(line), line)
		}
	}
}
