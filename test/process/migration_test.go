package process

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// migrationSource starts a muster in the role of etcd. test/etcd/migration uses real etcd.
func migrationSource(t *testing.T) *member {
	source := startSingle(t, "source")
	ready(t, source)
	return source
}

// awaitMigrate repeats `muster migrate` until it exits with code and prints want.
func (m *member) awaitMigrate(code int, want string, args ...string) {
	m.t.Helper()
	var last string
	eventually(m.t, "muster migrate prints "+want, func() bool {
		out, got := muster(m.t, append(append([]string{"migrate"}, args...), "--endpoint", m.Client)...)
		if out != last {
			last = out
			m.t.Log(out)
		}
		return got == code && strings.Contains(out, want)
	})
}

func TestMigrationContinuesThroughRollingUpgrade(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	source, ms := migrationSource(t), founders(t, 3)
	for _, m := range ms[1:] { // the first member is upgraded already, and must pass the release's check
		m.Program = testproc.LastRelease.Muster(t)
	}
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	ms[1].awaitMigrate(0, "following", "--from", source.Client)
	for _, m := range ms[1:] {
		put(t, dial(t, source), m.Name, "copied")
		client := dial(t, ms[0])
		eventually(t, "the write is copied", func() bool { return get(t, client, m.Name) == "copied" })
		ms[0].awaitMigrate(0, "yes, compared", "status")
		m.term()
		m.Program = testproc.Muster(t)
		m.start()
		ready(t, ms...)
	}
	ms[0].awaitMigrate(0, "yes, compared", "finish", "--stop-writes")
	put(t, dial(t, ms...), "k", "v")
}
