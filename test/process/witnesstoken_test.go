package process

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	library "github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// useToken makes the member start with a cluster token or a witness token. The test's clients show it the same token.
func (m *member) useToken(token string) {
	m.t.Helper()
	if !slices.Contains(m.Flags, m.tokenFile()) {
		m.Flags = append(slices.Clip(m.Flags), "--token-file", m.tokenFile())
	}
	err := os.WriteFile(m.tokenFile(), []byte(token), 0o600)
	if err == nil {
		m.tls, err = library.TokenTLS(token)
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

// In release 0.4.0, a witness joins with the cluster token. It must keep working through the upgrade with the same
// flags. Following the advice of `muster why` must then replace it with a witness that has no secrets.
func TestUpgradeEndsTheSecretsOfAWitness(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.V04.Muster(t)
	t.Parallel()
	c, oldToken := trio{members: founders(t, 3)}, outputOf(t, released, "token", "new")
	n1, data, witness := c.members[0], c.members[:2], c.members[2]
	for _, m := range c.members {
		m.useToken(oldToken)
	}
	startWithWitness(t, released, c.members)
	put(t, dial(t, n1), "key", "released")
	restart := func(m *member, change func()) {
		t.Helper()
		if code := m.term(); code != 0 {
			t.Fatalf("%s: exit %d", m.Name, code)
		}
		put(t, dial(t, follower(data, m)), "while down", m.Name)
		change()
		m.start()
		c.awaitHealthy(t)
	}
	for i, m := range c.members {
		if i > 0 {
			out, code := muster(t, "token", "witness", "w", "127.0.0.1:1", "--endpoint", n1.Client, "--token-file", n1.tokenFile())
			if code == 0 || !strings.Contains(out, m.Name) || strings.Contains(out, "muster1-") {
				t.Fatalf("a witness token while %s runs 0.4.0: exit %d\n%s", m.Name, code, out)
			}
			t.Log(out)
		}
		restart(m, func() { m.Program = today })
	}

	var commands [][]string
	eventually(t, "n1 reports that the witness has secrets", func() bool {
		var why struct{ Reasons []event.Reason }
		_ = n1.get("/v1/why", &why) // it is asked again
		i := slices.IndexFunc(why.Reasons, func(r event.Reason) bool { return r.Code == event.CodeWitnessHasSecrets })
		if i >= 0 {
			for _, match := range regexp.MustCompile("`muster ([^`]+)`").FindAllStringSubmatch(why.Reasons[i].WayOut, -1) {
				commands = append(commands, strings.Fields(match[1]))
			}
		}
		return i >= 0
	})
	// next runs the next command of the advice, which must begin with the given words.
	next := func(words string, more ...string) string {
		t.Helper()
		if len(commands) == 0 || !strings.HasPrefix(strings.Join(commands[0], " "), words) {
			t.Fatalf("the advice goes on with %q, want %q", commands, words)
		}
		args := commands[0]
		commands = commands[1:]
		return n1.commandWithToken(append(args, more...)...)
	}
	next("remove")
	witness.Kill()
	if err := os.RemoveAll(witness.Dir); err != nil {
		t.Fatal(err)
	}
	newToken := next("token create")
	for _, m := range data {
		m.term()
		m.useToken(newToken)
		m.start()
		ready(t, data...)
	}
	old, _ := library.ParseToken(oldToken) // the members have accepted it
	next("token revoke", old.ID)
	next("cert rotate")
	next("cert retire")
	if out, code := muster(t, "get", "key", "--endpoint", n1.Client, "--token-file", witness.tokenFile()); code == 0 {
		t.Fatalf("the old token of the witness still works: %s", out)
	}
	witness.Flags = nil
	witness.useToken(next("token witness"))
	witness.start()
	voters(t, n1, 3)
	c.awaitHealthy(t)
	for _, m := range c.members {
		eventually(t, m.Name+" reports nothing about the witness", func() bool { return !strings.Contains(m.why(), `"witness_`) })
	}
	n1.Kill()
	put(t, dial(t, data[1]), "while down", n1.Name)
	if got := get(t, dial(t, data[1]), "key"); got != "released" {
		t.Errorf("the key has the value %q", got)
	}
}
