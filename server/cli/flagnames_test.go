package cli

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// TestErrorsNameFlags: the library's errors name fields of Config, which a user of the command
// has never seen.
func TestErrorsNameFlags(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "d")
	goName := regexp.MustCompile(`Config\.|PeerTLS|JoinOnly|Seeds`)
	for args, want := range map[string]string{
		"":                                   "--join-only and --seeds",
		"--single --join-only":               "both --single and --join-only",
		"--single --seeds=a:1":               "both --single and --seeds",
		"--expect=1 --seeds=a:1":             "use --single",
		"--discover=dns:a":                   "--discover without --expect or --join-only",
		"--seeds=https://a:1,b:1":            "without --peer-tls-cert or --peer-auto-tls",
		"--single --peer-listen=0.0.0.0:1":   "set --peer-advertise",
		"--single --election-timeout=100ms":  "--election-timeout 100ms",
		"--single --pin-file=" + dir + "/p":  "--pin-file",
		"--single --peer-tls-key=k":          "--peer-tls-cert, --peer-tls-key and --peer-tls-ca",
		"--single --peer-crl-file=c":         "--peer-crl-file",
		"--single --peer-tls-client-cert=c":  "--peer-tls-client-key",
		"--single --peer-tls-system-roots":   "--peer-tls-system-roots requires",
		"--single --peer-advertise=nonsense": `--peer-advertise "nonsense"`,
	} {
		line := append([]string{"serve", "--data-dir", dir, "--listen", "127.0.0.1:0"}, strings.Fields(args)...)
		code, _, stderr := runMuster(nil, line...)
		if code != cmdline.ExitUsage || !strings.Contains(stderr, want) || goName.MatchString(stderr) {
			t.Errorf("muster serve %s: exit %d, %s; want %q", args, code, stderr, want)
		}
	}
}
