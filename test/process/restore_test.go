package process

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// keepRevisions makes a restore keep the history. Without the jump, the last release can also run in the cluster.
const keepRevisions = "--bump-revision=0"

// snapshotsOf returns a snapshot file for each value, in which the key "day" has that value.
func snapshotsOf(t *testing.T, values ...string) (files []string) {
	t.Helper()
	m := startSingle(t, "source")
	defer m.Kill()
	ready(t, m)
	for _, value := range values {
		put(t, dial(t, m), "day", value)
		file := filepath.Join(t.TempDir(), value)
		if out, code := muster(t, "snapshot", "save", file, "--endpoint", m.Client); code != 0 {
			t.Fatalf("snapshot save: %d\n%s", code, out)
		}
		files = append(files, file)
	}
	return files
}

// discardData stops m and deletes its data directory.
func (m *member) discardData() {
	m.t.Helper()
	m.Kill()
	if err := os.RemoveAll(m.Dir); err != nil {
		m.t.Fatal(err)
	}
}

// restore replaces the data directory of m with m's program, and returns the reported cluster ID.
func (m *member) restore(file string, flags ...string) cluster.ClusterID {
	m.t.Helper()
	m.discardData()
	args := append([]string{"restore", file, "--name", m.Name, "--data-dir", m.Dir, "--output", "json"}, flags...)
	out, err := exec.CommandContext(m.t.Context(), m.Program, args...).Output()
	var r struct {
		ID cluster.ClusterID `json:"cluster_id"`
	}
	if err != nil || json.Unmarshal(out, &r) != nil {
		m.t.Fatalf("%v: %v\n%s", args, err, out)
	}
	return r.ID
}

// serveOneHistory waits until the members are in one cluster in which "day" has the value, and
// checks that each sees a write.
func serveOneHistory(t *testing.T, day string, ms ...*member) cluster.ClusterID {
	t.Helper()
	id := ready(t, ms...)
	mark := time.Now().String()
	put(t, dial(t, ms[0]), "mark", mark)
	for _, m := range ms {
		if c := dial(t, m); get(t, c, "day") != day || get(t, c, "mark") != mark {
			t.Fatalf("%s has day %q and mark %q, want %q and %q", m.Name, get(t, c, "day"), get(t, c, "mark"), day, mark)
		}
	}
	return id
}

// refusesWrites waits until m gives the reason, and checks that m takes no write.
func refusesWrites(t *testing.T, m *member, code string) {
	t.Helper()
	says(t, code, m)
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	_, err := dial(t, m).Put(ctx, "refused", "")
	if s, _ := m.status(); err == nil || s.Leader != 0 {
		t.Fatalf("%s serves although it reports %s", m.Name, code)
	}
}

// logsError waits until m has logged an error that contains the text.
func logsError(t *testing.T, m *member, text string) {
	t.Helper()
	line := regexp.MustCompile(`(ERROR|"level":"error").*` + regexp.QuoteMeta(text))
	eventually(t, m.Name+" logs the error "+text, func() bool { return line.MatchString(m.Output()) })
}

func TestRestoreOnEveryMachine(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	files, ms := snapshotsOf(t, "monday", "tuesday"), founders(t, 3)
	for _, m := range ms {
		m.restore(files[0], keepRevisions)
	}
	for _, m := range ms[:2] {
		m.start()
		refusesWrites(t, m, "restore_waits_for_seed")
	}
	ms[0].Kill()
	ms[2].start()
	ms[0].start()
	id := serveOneHistory(t, "monday", ms...)

	// All three vote from the beginning, so one may fail at once.
	ms[0].restore(files[1])
	serveOneHistory(t, "monday", ms[1:]...)
	ms[0].start()
	refusesWrites(t, ms[0], "conflict_restored_node")
	logsError(t, ms[0], "not founded from that snapshot")

	// With the cluster's own snapshot, the node joins and gets the later writes.
	put(t, dial(t, ms[1]), "day", "friday")
	ms[0].restore(files[0], keepRevisions)
	ms[0].start()
	serveOneHistory(t, "friday", ms...)
	for _, m := range ms {
		m.Kill()
		m.Program = testproc.LastRelease.Muster(t)
		m.start()
	}
	if serveOneHistory(t, "friday", ms...) != id {
		t.Error("the cluster has another ID")
	}
}

func TestRestoreWhileOldMembersRun(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	file, ms := snapshotsOf(t, "monday")[0], formed(t)
	for i, m := range ms {
		m.restore(file)
		m.start()
		if i < 2 {
			refusesWrites(t, m, "conflict_restored_node")
		}
	}
	serveOneHistory(t, "monday", ms...)
}

func TestRestoreOfDifferentData(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	files, ms := snapshotsOf(t, "monday", "tuesday"), founders(t, 3)
	for _, m := range ms[:2] {
		m.restore(files[0])
		m.start()
	}
	for _, other := range [][]string{{files[1]}, {files[0], "--bump-revision=1000"}, {files[0], "--mark-compacted=false"}} {
		ms[2].restore(other[0], other[1:]...)
		ms[2].start()
		for _, m := range ms {
			refusesWrites(t, m, "conflict_snapshots_differ")
			logsError(t, m, "different snapshot")
			exportsMetric(t, m, "muster_cluster_conflict 1")
		}
	}
	ms[2].discardData()
	ms[2].start()
	serveOneHistory(t, "monday", ms...)
}

// Empty nodes found no cluster of their own, even if they start first or run a release.
func TestRestoreOnOneSeed(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := founders(t, 3)
	id := ms[0].restore(snapshotsOf(t, "monday")[0], keepRevisions)
	ms[1].Program = testproc.LastRelease.Muster(t)
	ms[1].start()
	says(t, "seed_unreachable", ms[1])
	ms[0].start()
	refusesWrites(t, ms[0], "restore_waits_for_seed")
	ms[2].start("--join-only")
	if got := serveOneHistory(t, "monday", ms...); got != id {
		t.Errorf("the cluster has the ID %s, but the restore has reported %s", got, id)
	}
}

func TestRestoreWithExpect(t *testing.T) {
	t.Parallel()
	file, ms := snapshotsOf(t, "monday")[0], founders(t, 3)
	for i, m := range ms {
		m.Flags = []string{"--expect", "3", "--seeds", ms[0].Peer}
		if i > 0 {
			m.restore(file)
		}
		m.start()
		if i == 1 {
			refusesWrites(t, m, "too_few_eligible")
			refusesWrites(t, ms[0], "waiting_for_restored_node")
		}
	}
	serveOneHistory(t, "monday", ms...)
}

// As in etcd, a member that was restored with --initial-cluster needs no such flag at its start.
func TestRestoreWithFlagsOfEtcdutl(t *testing.T) {
	t.Parallel()
	file, ms := snapshotsOf(t, "monday")[0], founders(t, 3)
	var list []string
	for _, m := range ms {
		list = append(list, m.Name+"=http://"+m.Peer)
	}
	for _, m := range ms {
		m.restore(file, "--initial-cluster", strings.Join(list, ","), "--initial-cluster-token", "t1",
			"--initial-advertise-peer-urls", "http://"+m.Peer)
		m.run("serve", "--etcd-flags", "--name", m.Name, "--data-dir", m.Dir, "--listen-peer-urls", "http://"+m.Peer,
			"--listen-client-urls", "http://"+m.Client, "--advertise-client-urls", "http://"+m.Client)
	}
	serveOneHistory(t, "monday", ms...)
}

func TestForceNewOnTwoMembers(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	put(t, dial(t, ms...), "day", "monday")
	serveOneHistory(t, "monday", ms...)
	for _, m := range ms {
		m.Kill()
	}
	for _, m := range ms[:2] {
		if out, code := muster(t, "recover", "force-new", "--data-dir", m.Dir, "--yes"); code != 0 {
			t.Fatalf("force-new: %d\n%s", code, out)
		}
	}
	ms[0].start()
	ready(t, ms[0])
	ms[1].start()
	logsError(t, ms[1], "re-formed twice")
	ms[0].Kill() // a restart of the first must not let the second serve
	ms[0].start()
	ready(t, ms[0])
	says(t, "conflict_reformed_twice", ms[0])
	refusesWrites(t, ms[1], "conflict_reformed_twice")
	ms[1].discardData()
	ms[1].start("--join-only")
	serveOneHistory(t, "monday", ms[:2]...)
	eventually(t, "the conflict ends", func() bool { return !strings.Contains(ms[0].why(), "conflict_reformed_twice") })
}
