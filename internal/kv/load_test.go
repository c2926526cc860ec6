package kv

import (
	"context"
	"errors"
	"math"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/bulk"
	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/journal"
)

// smallBackup returns a store, and its backup with these contents:
//
//	versions  a@4 a@2 b@3, compacted at 3
//	entries   lease 7 granted; a, b and c put at 5; a deleted at 6; compaction at 5
func smallBackup(t *testing.T) (*driver, savedBackup) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true})
	d.put("a", "1")
	d.put("b", "2")
	d.put("a", "3")
	d.do(&pb.CompactionRequest{Revision: 3})
	b := takeFullBackup(t, d.Store)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 5})
	d.do(&pb.TxnRequest{Success: []*pb.RequestOp{putOp("a", "4"), putOp("b", "5"), putOp("c", "6")}})
	d.delete("a")
	d.do(&pb.CompactionRequest{Revision: 5})
	b.entries = readEntries(t, d.Store, b.seq)
	return d, b
}

func expectEmptyDir(t *testing.T, dir string) {
	t.Helper()
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left in the directory: %v, %v", left, err)
	}
}

func TestLoadRefusesInvalidBackups(t *testing.T) {
	for name, damage := range map[string]func(b *savedBackup){
		"no revision":             func(b *savedBackup) { b.state.Revision = 0 },
		"compacted in the future": func(b *savedBackup) { b.state.Compacted = 5 },
		"user without a name":     func(b *savedBackup) { b.state.Auth.Users = []*authpb.User{nil} },
		"invalid name of a role": func(b *savedBackup) {
			b.state.Auth.Users = []*authpb.User{{Name: []byte("u"), Roles: []string{"\xff"}}}
		},
		"versions out of order":       func(b *savedBackup) { slices.Reverse(b.versions) },
		"version twice":               func(b *savedBackup) { b.versions[1] = b.versions[0] },
		"empty version":               func(b *savedBackup) { b.versions[0] = etcdsnap.Change{} },
		"version in the future":       func(b *savedBackup) { b.versions[0].ModRevision = 5 },
		"created after modified":      func(b *savedBackup) { b.versions[0].CreateRevision = 9 },
		"two keys at one position":    func(b *savedBackup) { b.versions[2].ModRevision, b.entries = 4, nil },
		"compacted tombstone":         func(b *savedBackup) { b.versions[1].Version, b.versions[1].Value = 0, nil },
		"missing entry":               func(b *savedBackup) { b.entries = slices.Delete(b.entries, 2, 3) },
		"entry of another cluster":    func(b *savedBackup) { b.entries[1].Sum++ },
		"gap after the versions":      func(b *savedBackup) { b.entries = b.entries[2:] },
		"compaction in the future":    func(b *savedBackup) { b.entries[3].Compacted = 7 },
		"lease without a TTL":         func(b *savedBackup) { b.entries[0].Leases[0].TTL = 0 },
		"changes out of order":        func(b *savedBackup) { slices.Reverse(b.entries[1].changes) },
		"change of another entry":     func(b *savedBackup) { b.entries[3].changes = b.entries[2].changes },
		"change with a wrong version": func(b *savedBackup) { b.entries[1].changes[0].Version++ },
		"delete of a missing key":     func(b *savedBackup) { b.entries[2].changes[0].Key = []byte("x") },
	} {
		t.Run(name, func(t *testing.T) {
			_, b := smallBackup(t)
			damage(&b)
			dir := t.TempDir()
			if err := Load(t.Context(), dir, false, b.fill); !errors.Is(err, etcdsnap.ErrDamaged) {
				t.Errorf("Load: %v, want %v", err, etcdsnap.ErrDamaged)
			}
			expectEmptyDir(t, dir)
		})
	}
}

func TestLoadRefusesCallsOutOfOrder(t *testing.T) {
	_, b := smallBackup(t)
	for name, fill := range map[string]func(journal.Loader) error{
		"nothing":                func(journal.Loader) error { return nil },
		"no state":               func(l journal.Loader) error { return l.Version(b.versions[0]) },
		"state twice":            func(l journal.Loader) error { return errors.Join(l.Begin(b.state), l.Begin(b.state)) },
		"change without entry":   func(l journal.Loader) error { return errors.Join(l.Begin(b.state), l.Change(b.versions[0])) },
		"version after an entry": func(l journal.Loader) error { return errors.Join(b.fill(l), l.Version(created("z", 4, 1)[0])) },
	} {
		if err := Load(t.Context(), t.TempDir(), false, fill); !errors.Is(err, etcdsnap.ErrDamaged) {
			t.Errorf("%s: %v, want %v", name, err, etcdsnap.ErrDamaged)
		}
	}
}

func TestLoadStopsWithoutSpaceOrWhenCanceled(t *testing.T) {
	_, b := smallBackup(t)
	dir := t.TempDir()
	if err := loadWith(t.Context(), dir, false, bulk.Scratch{MinFree: math.MaxInt64}, b.fill); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("on a full disk: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	err := Load(ctx, dir, false, func(l journal.Loader) error {
		defer cancel()
		return b.fill(l)
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("after a cancellation: %v", err)
	}
	expectEmptyDir(t, dir)
}

func TestLoadedSnapshotCanBeInspectedAndExported(t *testing.T) {
	d, b := smallBackup(t)
	dir := t.TempDir()
	must(t, Load(t.Context(), dir, false, b.fill))
	if err := Load(t.Context(), dir, false, b.fill); !errors.Is(err, os.ErrExist) {
		t.Errorf("a second Load: %v, want %v", err, os.ErrExist)
	}
	want, err := d.HashKV(t.Context(), 0)
	must(t, err)
	if info, err := InspectSnapshot(t.Context(), vfs.Default, dir); err != nil || info.Hash != want || info.Keys != 2 {
		t.Errorf("InspectSnapshot: %+v, %v; want 2 keys and the hash %+v", info, err, want)
	}
	var file string
	must(t, EditSnapshot(vfs.Default, dir, func(s *Store, _ uint64) error {
		(&driver{TB: t, Store: s}).expect(all(), "b=5@3.5.2 c=6@5.5.1", false, 2)
		file = exportFile(t, s)
		return nil
	}))
	if got, err := importFile(t, file, FoundingOptions{}).HashKV(t.Context(), 0); err != nil || got != want {
		t.Errorf("the exported file has the hash %+v (%v), want %+v", got, err, want)
	}
}

func TestLoadAllowsKeysToBeLeftOut(t *testing.T) {
	_, b := smallBackup(t)
	isB := func(c etcdsnap.Change) bool { return string(c.Key) == "b" }
	b.versions = slices.DeleteFunc(b.versions, isB)
	for i := range b.entries {
		b.entries[i].changes = slices.DeleteFunc(b.entries[i].changes, isB)
	}
	d := b.restore(t, 1<<20)
	d.expect(all(), "c=6@5.5.1", false, 1)
	must(t, d.Purged(t.Context()))
	if got := d.events(); !strings.HasSuffix(got, "5.0 put a, 5.2 put c, 6.0 delete a") {
		t.Errorf("event log: %s", got)
	}
}

func TestLoadKeepsACompactionAtRevisionZero(t *testing.T) {
	d := newDriver(t)
	d.setJournal(journal.Command{On: true})
	b := takeFullBackup(t, d.Store)
	d.do(&pb.CompactionRequest{Revision: 0})
	b.entries = readEntries(t, d.Store, b.seq)
	if got, want := describeRestored(t, b.restore(t, 1<<20).Store), describeRestored(t, d.Store); got != want {
		t.Errorf("restored\n%s\nwant\n%s", got, want)
	}
}

// TestLoadedStorePurgesBeforeAMissedDelete checks history from a migration, in which a key can be
// created twice without a delete in between.
func TestLoadedStorePurgesBeforeAMissedDelete(t *testing.T) {
	b := savedBackup{state: etcdsnap.State{Revision: 4, Compacted: 3}, versions: slices.Concat(created("a", 4, 0), created("a", 2, 0))}
	b.versions[0].Value = make([]byte, engine.LargeValue)
	d := b.restore(t, 1<<20)
	if !d.waitForIndex() {
		t.Error("the store has a large value, but no index")
	}
	must(t, d.compactAndPurge(4))
	if left := versions(t, d.Store); len(left) != 1 {
		t.Errorf("versions after the purge: %v", left)
	}
}
