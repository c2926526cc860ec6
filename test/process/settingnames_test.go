package process

import (
	"strings"
	"testing"
)

// The words for settings are chosen once per process, so only real processes show that each mode has its own.
func TestEachModeNamesItsOwnSettings(t *testing.T) {
	t.Parallel()
	ms := named(t, 2)
	asEtcd, plain := ms[0], ms[1]
	const usersText = " Config.Seeds {--seeds} x"
	plain.Dir += usersText
	asEtcd.asEtcd("new", ms...)
	plain.start("--seeds", asEtcd.Peer+","+plain.Peer) // the default names of the clusters differ
	for m, want := range map[*member]string{asEtcd: "the same --initial-cluster-token,", plain: "the same --cluster,"} {
		eventually(t, m.Name+" advises "+want, func() bool {
			out, _ := muster(t, "why", "--endpoint", m.Client, "--output", "json")
			return strings.Contains(out, want)
		})
	}
	eventually(t, "the log has the path as it is", func() bool { return strings.Contains(plain.Output(), usersText) })

	out, _ := muster(t, "serve", "--etcd-flags", "--data-dir", t.TempDir(), "--listen-client-urls=http://"+plain.Client)
	if !strings.Contains(out, "choose another with --listen-client-urls") || !strings.Contains(out, "--listen-peer-urls") {
		t.Errorf("a port is in use: %s", out)
	}
}
