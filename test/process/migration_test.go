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

// expectReleasesRefused checks that no release before 0.3.0 opens the directory of m, and restarts m.
func (m *member) expectReleasesRefused() {
	m.t.Helper()
	m.Kill()
	for _, release := range testproc.ReleasesWithoutFeatures {
		m.Program = release.Muster(m.t)
		m.start()
		if code := m.exit(); code == 0 || !strings.Contains(m.LastLines(2), "written by a newer muster") {
			m.t.Errorf("%s exits with %d, want a refusal:\n%s", release, code, m.LastLines(5))
		}
	}
	m.Program = testproc.Muster(m.t)
	m.start()
}

// A release that knows no migrations would acknowledge writes that the other members refuse.
func TestReleasedMemberCannotTakePartInMigration(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	source, ms := migrationSource(t), founders(t, 3)
	ms[2].Program = testproc.V02.Muster(t)
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	ms[0].awaitMigrate(1, "n3", "--from", source.Client)
	ms[2].term()
	ms[2].Program = testproc.Muster(t)
	ms[2].start()
	ms[0].awaitMigrate(0, "following", "--from", source.Client)
	ms[2].expectReleasesRefused()
	ms[2].awaitMigrate(0, "yes, compared", "finish", "--stop-writes")
}

func TestMigrationContinuesThroughRollingUpgrade(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	source, ms := migrationSource(t), founders(t, 3)
	for _, m := range ms[1:] { // the first member is upgraded already, and must pass the release's check
		m.Program = testproc.V02.Muster(t)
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
		ms[0].awaitMigrate(1, m.Name, "finish")
		m.term()
		m.Program = testproc.Muster(t)
		m.start()
		ready(t, ms...)
	}
	eventually(t, "the feature is required", func() bool {
		st, err := ms[0].status()
		return err == nil && st.Features.Has("migration")
	})
	ms[1].expectReleasesRefused()
	ms[0].awaitMigrate(0, "yes, compared", "finish", "--stop-writes")
	put(t, dial(t, ms...), "k", "v")
}

// During a migration of 1e92715, a member could run cfc75f0 and take a write that the others refused.
func TestMigrationDoesNotFinishWhileAMemberDiffers(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	source, ms := migrationSource(t), founders(t, 3)
	restart := func(m *member, binary string) {
		m.Kill()
		m.Program = binary
		m.start("--election-timeout", "2s")
	}
	for _, m := range ms {
		restart(m, testproc.V02.Muster(t))
	}
	ready(t, ms...)
	ms[0].awaitMigrate(0, "following", "--from", source.Client)
	ms[0].awaitMigrate(0, "yes, compared", "status")
	bad := ms[2]
	same(t, ms[0], bad)
	bad.term()
	restart(bad, testproc.Release("cfc75f0").Muster(t))
	put(t, dial(t, bad), "k", "only here")
	bad.term()
	for _, m := range ms[:2] {
		restart(m, testproc.Muster(t))
	}
	ready(t, ms[:2]...)
	restart(bad, testproc.Muster(t))
	ready(t, ms...)
	same(t, ms[0], bad)
	ms[0].awaitMigrate(1, "the data of n3 differs", "finish", "--stop-writes")
	bad.discardData()
	bad.start("--join-only")
	ms[0].awaitMigrate(0, "yes, compared", "finish", "--stop-writes")
}
