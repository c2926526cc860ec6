package cli

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/testkit/bubble"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/server/cli/internal/cmdline"
)

// test/etcd/procedures has the tests with directories of a real etcd. These tests need states that
// only a crash or damage leaves.

func init() { wal.SegmentSizeBytes = 4096 }

// etcdMember is a member that is started with etcd's flags.
type etcdMember struct {
	t                       testing.TB
	name, dir, client, peer string
	running                 *serving
}

func newEtcdMember(t testing.TB, name string) *etcdMember {
	return &etcdMember{t: t, name: name, dir: t.TempDir(), client: nobody(t), peer: nobody(t)}
}

func (m *etcdMember) check(errs ...error) {
	m.t.Helper()
	if err := errors.Join(errs...); err != nil {
		m.t.Fatal(err)
	}
}

func (m *etcdMember) path(name string) string { return filepath.Join(m.dir, name) }

func (m *etcdMember) start(flags ...string) {
	m.running = start(m.t, append([]string{
		"serve", "--etcd-flags", "--name", m.name, "--data-dir", m.dir, "--heartbeat-interval=20", "--election-timeout=200",
		"--listen-client-urls=http://" + m.client, "--advertise-client-urls=http://" + m.client,
		"--listen-peer-urls=http://" + m.peer, "--initial-advertise-peer-urls=http://" + m.peer,
	}, flags...)...)
}

func (m *etcdMember) stop() {
	m.running.signals <- os.Interrupt
	m.running.wait()
}

// await runs a command against the member until its output contains want.
func (m *etcdMember) await(want string, args ...string) {
	m.t.Helper()
	awaitOutput(m.t, want, append(args, "--endpoint", m.client)...)
}

// serveAlone starts the member, writes a key, and stops the member.
func (m *etcdMember) serveAlone() {
	m.t.Helper()
	m.start()
	m.await("written", "put", "key", "value")
	m.stop()
}

// expectEmpty starts the member, and checks that it serves without the key of serveAlone.
func (m *etcdMember) expectEmpty(flags ...string) {
	m.t.Helper()
	m.start(flags...)
	m.await("written", "put", "other", "value")
	if _, out, _ := runCommand(m.t, nil, "get", "key", "--endpoint", m.client); strings.Contains(out, "value") {
		m.t.Errorf("the member still has its previous data: %s", out)
	}
	m.stop()
}

// retired returns the only directory to which the member's previous data was moved.
func (m *etcdMember) retired() string {
	m.t.Helper()
	dirs, _ := filepath.Glob(m.path("muster-before-*"))
	if len(dirs) != 1 {
		m.t.Fatalf("the previous data is in %q", dirs)
	}
	return dirs[0]
}

// restore replaces the subdirectory member by what etcdutl restores from an empty snapshot.
func (m *etcdMember) restore() {
	m.t.Helper()
	m.check(os.RemoveAll(m.path("member")), os.MkdirAll(m.path("member/snap"), 0o700))
	db, err := bolt.Open(m.path("member/snap/db"), 0o600, &bolt.Options{NoSync: true})
	m.check(err)
	m.check(db.Update(func(tx *bolt.Tx) error {
		_, _ = tx.CreateBucket([]byte("key"))
		meta, _ := tx.CreateBucket([]byte("meta"))
		return meta.Put([]byte("consistent_index"), binary.BigEndian.AppendUint64(nil, 1))
	}), db.Close())
	id, one := new(uint64(7)), new(uint64(1))
	metadata, _ := proto.Marshal(&pb.Metadata{NodeID: id})
	self := fmt.Appendf(nil, `{"name":%q,"peerURLs":["http://%s"]}`, m.name, m.peer)
	add, _ := proto.Marshal(&raftpb.ConfChange{NodeId: id, Context: self})
	w, err := wal.Create(zap.NewNop(), m.path("member/wal"), metadata)
	m.check(err)
	entry := &raftpb.Entry{Term: one, Index: one, Type: raftpb.EntryConfChange.Enum(), Data: add}
	m.check(w.Save(&raftpb.HardState{Term: one, Commit: one}, []*raftpb.Entry{entry}),
		w.SaveSnapshot(&walpb.Snapshot{Index: one, Term: one, ConfState: &raftpb.ConfState{Voters: []uint64{*id}}}), w.Close())
}

// etcdCluster returns three members that have founded a cluster, written a key, and stopped.
func etcdCluster(t testing.TB) (all []*etcdMember) {
	var list []string
	for _, name := range []string{"a", "b", "c"} {
		m := newEtcdMember(t, name)
		all, list = append(all, m), append(list, name+"=http://"+m.peer)
	}
	for _, m := range all {
		m.start("--initial-cluster", strings.Join(list, ","))
	}
	all[0].await("written", "put", "key", "value")
	for _, m := range all {
		m.await("value", "get", "key")
	}
	for _, m := range all {
		m.running.signals <- os.Interrupt
	}
	for _, m := range all {
		m.running.wait()
	}
	return all
}

// Operators restore a snapshot because a member is damaged.
func TestRestoredFilesReplaceADamagedMember(t *testing.T) {
	t.Parallel()
	for lost, flags := range map[string][]string{"identity": nil, "state": nil, "log": {"--force-new-cluster"}} {
		t.Run(lost, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				m := newEtcdMember(t, "a")
				m.serveAlone()
				m.check(os.RemoveAll(m.path(lost)))
				m.restore()
				m.expectEmpty(flags...)
				_, err := os.Stat(filepath.Join(m.retired(), "machine"))
				m.check(err)
			})
		})
	}
}

func TestImportIsRepeatedAfterACrashWhileFilesWereMoved(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		m.restore()
		m.serveAlone()
		record, err := os.ReadFile(m.path("etcd-member.json"))
		m.check(err, os.Mkdir(m.path("retiring"), 0o700))
		record = append([]byte(`{"importing":true,"retiring":"muster-before-crash",`), record[1:]...)
		m.check(os.WriteFile(m.path("etcd-member.json"), record, 0o600))
		for _, name := range []string{"identity", "state", "log"} {
			m.check(os.Rename(m.path(name), m.path("retiring/"+name)))
		}
		if code, _, stderr := runCommand(t, nil, "restore", m.dir, "--data-dir", m.dir, "--name", m.name); code != cmdline.ExitOK {
			t.Fatalf("exit %d, %s", code, stderr)
		}
		m.expectEmpty()
		_, err = muster.Inspect(m.retired())
		m.check(err)
	})
}

// Scripts for etcd move the subdirectory member away before they restore a snapshot, and move it back
// if the restore fails or was a mistake.
func TestRestoreAfterMemberWasMovedAway(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	for name, imported := range map[string]bool{"placeholder": false, "imported": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Loopback(t, func(t testing.TB) {
				m := newEtcdMember(t, "a")
				if imported {
					m.restore()
				}
				file := filepath.Join(t.TempDir(), "empty.db")
				m.start()
				m.await("written", "put", "other", "value")
				m.await("saved", "snapshot", "save", file)
				m.await("written", "put", "key", "value")
				m.stop()
				restore := func(file string, want cmdline.ExitCode) {
					t.Helper()
					time.Sleep(time.Second) // the directory for the previous data is named after the time
					if code, _, stderr := runCommand(t, nil, "snapshot", "restore", file, "--data-dir", m.dir, "--name", m.name); code != want {
						t.Fatalf("exit %d, want %d: %s", code, want, stderr)
					}
				}
				restore(file, cmdline.ExitData)
				m.check(os.Rename(m.path("member"), m.path("member.bak")))
				restore(m.path("identity"), cmdline.ExitFailed) // not a snapshot
				_, err := muster.Inspect(m.dir)
				m.check(err)
				restore(file, cmdline.ExitOK)
				earlier := m.retired()
				m.check(os.RemoveAll(m.path("member"))) // the script is run again
				restore(file, cmdline.ExitOK)
				m.expectEmpty()

				m.check(os.RemoveAll(m.path("member")), os.Rename(m.path("member.bak"), m.path("member")))
				m.start()
				if code := m.running.wait(); code != cmdline.ExitData || !strings.Contains(m.running.stderr.String(), "--data-dir "+earlier) {
					t.Fatalf("after member was put back: exit %d, %s", code, &m.running.stderr)
				}
				m.start("--data-dir", earlier)
				m.await("value", "get", "key")
				m.stop()
			})
		})
	}
}

func TestForceNewClusterGuards(t *testing.T) {
	depth.NoRace(t)
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		const force = "--force-new-cluster"
		all := etcdCluster(t)
		a, b, c := all[0], all[1], all[2]
		expectUnchanged := func(dir string) {
			t.Helper()
			if stored, err := muster.Inspect(dir); err != nil || stored.Generation != 0 {
				t.Errorf("%s was re-formed: generation %d, %v", stored.Name, stored.Generation, err)
			}
		}

		// The directory is that of another member.
		a.start(force, "--name=b")
		if code := a.running.wait(); code != cmdline.ExitData {
			t.Errorf("under another name: exit %d, %s", code, &a.running.stderr)
		}
		expectUnchanged(a.dir)

		// All members get the flag from a shared configuration, and are started one after another.
		a.start(force)
		a.await("value", "get", "key")
		b.start(force)
		if code := b.running.wait(); code != cmdline.ExitUsage || !strings.Contains(b.running.stderr.String(), "a runs without this member") {
			t.Errorf("beside a re-formed member: exit %d, %s", code, &b.running.stderr)
		}
		expectUnchanged(b.dir)

		// The flag concerns the restored data, not the data that it replaces.
		c.restore()
		c.expectEmpty(force)
		expectUnchanged(c.retired())
	})
}

// A start may read the data directory with Inspect, and must not warn of a crash because of that.
func TestInspectLeavesNoIncompleteRecord(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		m.serveAlone()
		_, err := muster.Inspect(m.dir)
		m.check(err)
		m.serveAlone()
		if log := m.running.stderr.String(); strings.Contains(log, "incomplete") {
			t.Error(log)
		}
	})
}

// The initial retention belongs to the cluster, not to its directory.
func TestInitialRetentionDependsOnTheImport(t *testing.T) {
	t.Parallel()
	bubble.Loopback(t, func(t testing.TB) {
		m := newEtcdMember(t, "a")
		compacts := func(retention string) bool {
			m.running = start(t, "serve", "--single", "--name", m.name, "--data-dir", m.dir, "--listen", m.client, "--peer-listen", m.peer,
				"--initial-auto-compaction-retention="+retention)
			m.await("written", "put", "key", "value")
			time.Sleep(time.Second)
			m.stop()
			return strings.Contains(m.running.stderr.String(), "so it compacts its history")
		}
		if !compacts("1h") {
			t.Fatal("the new cluster keeps all history")
		}
		m.importInPlace(cmdline.ExitOK)
		if compacts("0") || compacts("1h") {
			t.Fatal("a cluster that was imported without the setting compacts")
		}
		m.importInPlace(cmdline.ExitOK)
		if !compacts("1h") {
			t.Fatal("a cluster that was imported with the setting keeps all history")
		}
	})
}
