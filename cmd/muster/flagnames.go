package main

import (
	"cmp"
	"io"
	"regexp"

	"github.com/musterhq/muster/cmd/muster/internal/config"
)

// flagNames maps the Go names in the library's errors to the flags and commands that stand for them.
var flagNames = map[string]string{
	"Config.Name":                     "--name",
	"Config.DataDir":                  "--data-dir",
	"Config.Cluster":                  "--cluster",
	"Config.PinFile":                  "--pin-file",
	"Config.PeerListen":               "--peer-listen",
	"Config.PeerAdvertise":            "--peer-advertise",
	"Config.ClientAdvertise":          "--advertise",
	"Config.Seeds":                    "--seeds",
	"Config.Expect":                   "--expect",
	"Config.Discovery":                "--discover",
	"Config.Single":                   "--single",
	"Config.JoinOnly":                 "--join-only",
	"Config.JoinToken":                "--join-token-file",
	"Config.Token":                    "--token-file",
	"Config.CertificateTTL":           "--cert-ttl",
	"Config.HeartbeatInterval":        "--heartbeat-interval",
	"Config.ElectionTimeout":          "--election-timeout",
	"Config.Policy":                   "policy",
	"Config.PeerTLS":                  "--peer-tls-cert or --peer-auto-tls",
	"Config.PeerTLS.CertFile":         "--peer-tls-cert",
	"Config.PeerTLS.KeyFile":          "--peer-tls-key",
	"Config.PeerTLS.CAFile":           "--peer-tls-ca",
	"Config.PeerTLS.SystemRoots":      "--peer-tls-system-roots",
	"Config.PeerTLS.ClientCertFile":   "--peer-tls-client-cert",
	"Config.PeerTLS.ClientKeyFile":    "--peer-tls-client-key",
	"Config.PeerTLS.Auto":             "--peer-auto-tls",
	"Config.PeerTLS.CRLFile":          "--peer-crl-file",
	"Config.PeerTLS.AllowedCNs":       "--peer-cert-allowed-cn",
	"Config.PeerTLS.AllowedHostnames": "--peer-cert-allowed-hostname",
	"RestoreOptions.Name":             "--name",
	"RestoreOptions.Seeds":            "--seeds",
	"muster.Restore":                  "`muster restore`",
}

// goName matches a word with dots. Quotes, slashes and equals signs are part of the word, so that
// a path or a value is never taken for a name.
var goName = regexp.MustCompile(`[\w"/\\=-]+(\.\w+)+`)

// withFlagNames returns text with the library's names replaced by those of this program, and without tokens.
func withFlagNames(text string) string {
	return goName.ReplaceAllStringFunc(config.HideTokens(text), func(name string) string { return cmp.Or(flagNames[name], name) })
}

// flagNameWriter applies withFlagNames to the lines of a log.
type flagNameWriter struct{ io.Writer }

func (w flagNameWriter) Write(line []byte) (int, error) {
	_, err := io.WriteString(w.Writer, withFlagNames(string(line)))
	return len(line), err
}
