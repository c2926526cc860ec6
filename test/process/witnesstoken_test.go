package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/private"
)

// useToken makes the member start with a cluster token or a witness token. The test's clients show it the same token.
func (m *member) useToken(token string) {
	m.t.Helper()
	if !slices.Contains(m.Flags, m.tokenFile()) {
		m.Flags = append(slices.Clip(m.Flags), "--token-file", m.tokenFile())
	}
	err := os.WriteFile(m.tokenFile(), []byte(token), 0o600)
	if err == nil {
		m.tls, err = private.TokenTLS(token)
	}
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *member) tokenFile() string { return filepath.Join(filepath.Dir(m.Dir), "token") }

// commandWithToken is like command, for a member that has a token.
func (m *member) commandWithToken(args ...string) string {
	m.t.Helper()
	return m.command(append(args, "--token-file", m.tokenFile())...)
}

// forbidDialling lets a member respond on its two ports, but open no connection. It checks that with a command that runs
// in the member's namespace.
func (c trio) forbidDialling(m, other *member) {
	c.t.Helper()
	ask := func() (string, error) {
		words := slices.Concat(m.Prefix, []string{m.Program, "status", "--endpoint", other.Client, "--token-file", other.tokenFile()})
		out, err := exec.CommandContext(c.t.Context(), words[0], words[1:]...).CombinedOutput()
		return string(out), err
	}
	eventually(c.t, m.Name+" can open a connection", func() bool {
		_, err := ask()
		return err == nil
	})
	ns := c.ns(c.number(m))
	run(c.t, "ip", "-n", ns, "rule", "add", "priority", "100", "ipproto", "tcp", "sport", "2379-2380", "lookup", "main")
	run(c.t, "ip", "-n", ns, "rule", "add", "priority", "200", "ipproto", "tcp", "prohibit")
	if out, err := ask(); err == nil || !strings.Contains(out, "permission denied") {
		c.t.Fatalf("%s can still open a connection: %v\n%s", m.Name, err, out)
	}
}
