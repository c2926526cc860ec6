package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testkit/testcert"
)

// If etcd's configuration file names certificates but no CA, members trust the system's
// CAs. A node whose system trusts a different CA can't join. The file also has unknown keys
// and sets a log file.
func TestCertificatesOfAPublicAuthority(t *testing.T) {
	t.Parallel()
	ca, ms, dir := testcert.New(t, "public"), named(t, 3), t.TempDir()
	list := strings.ReplaceAll(initialCluster(ms...), "http://", "https://")
	start := func(m *member, list string) {
		p, file := ca.Issue(m.Name, -time.Hour, time.Hour), filepath.Join(dir, m.Name+".yml")
		text := "name: " + m.Name + "\ndata-dir: " + m.Dir + "\nlisten-client-urls: http://" + m.Client + "\nadvertise-client-urls: http://" + m.Client +
			"\nlisten-peer-urls: https://" + m.Peer + "\ninitial-advertise-peer-urls: https://" + m.Peer + "\ninitial-cluster: " + list +
			"\nenable-pprof: true\nlog-outputs: [stderr, " + filepath.Join(dir, m.Name+".log") + "]\nno-key-of-etcds: 1" +
			"\npeer-transport-security:\n  cert-file: " + p.Cert + "\n  key-file: " + p.Key + "\n"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		m.asProgram([]string{"SSL_CERT_FILE=" + ca.File}, "--config-file", file)
	}
	for _, m := range ms {
		start(m, list)
	}
	for _, m := range ms {
		m.saysReady(0)
		for _, words := range []string{"no-key-of-etcds (line 10)", "members that connect to others show no certificate"} {
			if !strings.Contains(m.Output(), words) {
				t.Errorf("%s doesn't say %q: %s", m.Name, words, m.Output())
			}
		}
		if b, err := os.ReadFile(filepath.Join(dir, m.Name+".log")); err != nil || !strings.Contains(string(b), readyWords) {
			t.Errorf("the log of %s in its file: %s, %v", m.Name, b, err)
		}
	}
	put(t, dial(t, ms...), "a", "1")
	if body := fetch(t, nil, "http://"+ms[0].Client+"/debug/pprof/goroutine?debug=1"); !strings.HasPrefix(body, "goroutine profile:") {
		t.Errorf("%.100s", body)
	}

	// Nobody's system trusts what this one shows, nor does its own trust the others.
	foreign := testcert.New(t, "foreign")
	n4 := newMember(t, "n4")
	p := foreign.Issue("n4", -time.Hour, time.Hour)
	n4.Prefix = []string{"env", "SSL_CERT_FILE=" + foreign.File}
	n4.run("serve", "--name", "n4", "--data-dir", n4.Dir, "--cluster", "etcd-cluster", "--listen", n4.Client, "--peer-listen", n4.Peer, "--join-only", "--seeds", ms[0].Peer,
		"--peer-tls-cert", p.Cert, "--peer-tls-key", p.Key, "--peer-tls-system-roots")
	eventually(t, "it says that it doesn't trust the others", func() bool { return strings.Contains(n4.why(), "tls_unknown_authority") })
}
