package kv

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/musterhq/muster/internal/kvshared/etcdsnap"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/kv/internal/engine"
)

// exportFile exports a store and returns the path of the file.
func exportFile(t *testing.T, s *Store) string {
	t.Helper()
	e, err := s.Export(t.Context(), func(int) {})
	must(t, err)
	b, err := io.ReadAll(e)
	must(t, err)
	must(t, e.Close())
	path := filepath.Join(t.TempDir(), "db")
	must(t, os.WriteFile(path, b, 0o600))
	return path
}

// importFile returns a new store with the content of a file.
func importFile(t *testing.T, path string, opt FoundingOptions) *driver {
	t.Helper()
	dir := t.TempDir()
	must(t, Import(t.Context(), path, dir, func(int) {}))
	index, err := PrepareFounding(vfs.Default, dir, opt)
	must(t, err)
	d := &driver{TB: t, Store: New(smallOptions(vfs.Default)), index: index}
	_, err = d.Open(t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, d.Close()) })
	must(t, d.Restore(dir, index))
	return d
}

// describeExport returns the state and all changes in an export of the store.
func describeExport(t *testing.T, s *Store) string {
	t.Helper()
	f, err := etcdsnap.Open(t.Context(), exportFile(t, s))
	must(t, err)
	changes, err := f.Changes(etcdsnap.Position{}, 1<<30)
	must(t, err)
	out := fmt.Sprintln(f.State)
	for _, c := range changes {
		out += fmt.Sprintln(c.Position(), c.KeyValue)
	}
	return out
}

// An imported store must also behave like the original in later writes and purges.
func TestImportedStoreFollowsTheModel(t *testing.T) {
	for seed := range uint64(depth.Share(8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, seed)
			for range 80 {
				w.write()
			}
			imported := importFile(t, exportFile(t, w.s), FoundingOptions{KeepAlarms: true}).Store
			w.checkKeysHash(imported)
			must(t, imported.Purged(t.Context()))
			if got, want := describeExport(t, imported), describeExport(t, w.s); got != want {
				t.Fatalf("the imported store exports\n%s\nwant\n%s", got, want)
			}
			must(t, w.s.Close())
			w.s = imported
			for range 80 {
				w.read()
				w.write()
				must(t, imported.Purged(t.Context()))
			}
			w.checkLeases()
		})
	}
}

func TestExportKeepsBumpedRevisionAndAlarms(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	d.do(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
	bumped := importFile(t, exportFile(t, d.Store), FoundingOptions{BumpRevision: 100, KeepAlarms: true})
	again := importFile(t, exportFile(t, bumped.Store), FoundingOptions{KeepAlarms: true})
	if rev, _ := again.Revision(); rev != 102 || len(again.Alarms()) != 1 {
		t.Errorf("revision %d and alarms %v, want 102 and NOSPACE", rev, again.Alarms())
	}
	again.expect(all(), "a=1@2.2.1", false, 1)
}

// If the memtables leave no room in the cache, each imported key reads the filters of several tables again.
func TestImportCachesTheFiltersOfTables(t *testing.T) {
	const keys = 30_000 // they fill several memtables
	path, dir, value := filepath.Join(t.TempDir(), "db"), t.TempDir(), make([]byte, 1000)
	w, err := etcdsnap.Create(fsys.OS, path)
	must(t, err)
	for i := range int64(keys) {
		key := fmt.Append(nil, i*7919%keys)
		kv := &mvccpb.KeyValue{Key: key, Value: value, CreateRevision: i + 2, ModRevision: i + 2, Version: 1}
		must(t, w.Add(etcdsnap.Change{KeyValue: kv}))
	}
	must(t, w.Finish(t.Context(), etcdsnap.State{Revision: keys + 1, Compacted: -1}, func(int64) {}))
	must(t, w.Close())
	f, err := etcdsnap.Open(t.Context(), path)
	must(t, err)

	s := newTemporaryWriter(vfs.Default)
	must(t, os.Mkdir(filepath.Join(dir, engine.SnapshotDB), 0o700))
	must(t, s.engine.WithSnapshot(dir, func(d *engine.Database) error {
		err := s.importFile(t.Context(), d, f, false, nil)
		if misses := d.DB.Metrics().BlockCache.Misses; misses > keys/3 {
			t.Errorf("%d keys have caused %d cache misses", keys, misses)
		}
		return err
	}))
}
