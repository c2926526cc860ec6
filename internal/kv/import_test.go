package kv

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// etcdFile writes a file with the given number of changes. Like that of an etcd which is compacting, it still has
// compacted history.
func etcdFile(t *testing.T, changes int) string {
	st := etcdsnap.State{
		Revision:  int64(changes/2 + 5),
		Compacted: int64(changes / 4),
		Leases:    []etcdsnap.Lease{{ID: 1, TTL: 0}, {ID: -1, TTL: 60, Remaining: 30}},
		Alarms:    []*pb.AlarmMember{{MemberID: 1, Alarm: pb.AlarmType_CORRUPT}, {MemberID: 2, Alarm: pb.AlarmType_NOSPACE}},
		Quotas:    []etcdsnap.Quota{{Prefix: "key", MaxKeys: 1000}},
	}
	records := func(visit func(etcdsnap.Record) error) error {
		newest := map[string]*mvccpb.KeyValue{}
		for i := range changes {
			key := fmt.Sprint("key\x01", i*i%1009)
			kv := &mvccpb.KeyValue{Key: []byte(key), ModRevision: int64(i/2 + 2)}
			if old := newest[key]; old.GetVersion() == 0 || i%7 != 0 {
				kv.CreateRevision, kv.Version = cmp.Or(old.GetCreateRevision(), kv.ModRevision), old.GetVersion()+1
				kv.Lease, kv.Value = int64(i%3-1), bytes.Repeat([]byte(key), (i+20)%300)
			}
			newest[key] = kv
			c := etcdsnap.Change{KeyValue: kv, Sub: uint32(i % 2)}
			data, err := proto.Marshal(c.Stored())
			must(t, cmp.Or(err, visit(etcdsnap.Record{Position: c.Position(), Deleted: c.Deleted(), Len: len(data), Data: data})))
		}
		return nil
	}
	w, err := etcdsnap.NewWriter(st, records)
	must(t, err)
	f, err := os.Create(filepath.Join(t.TempDir(), "db"))
	must(t, err)
	must(t, cmp.Or(w.Write(f, records), f.Close()))
	return f.Name()
}

// describeImport returns the log index, and the hash of all replicated state.
func describeImport(t *testing.T, file string, noHistory bool) (out string) {
	dir := t.TempDir()
	must(t, Import(t.Context(), file, dir, noHistory, nil))
	index, err := PrepareFounding(vfs.Default, dir, FoundingOptions{KeepAlarms: true})
	must(t, err)
	must(t, ReadSnapshot(vfs.Default, dir, func(s *Store) error {
		sum, _, err := s.Hash(t.Context())
		out = fmt.Sprintf("%d:%08x", index, sum)
		return err
	}))
	return out
}

// Nodes that different releases have restored from one file must be able to found a cluster. The expected values are
// those of release 0.4.0.
func TestImportGivesTheIndexAndHashOfEarlierReleases(t *testing.T) {
	for changes, want := range map[int]string{0: "2:6316e862 2:0e023275", 1: "2:26690b67 2:a23bc244", 3000: "4:1302f031 4:c20a37cf"} {
		file := etcdFile(t, changes)
		if got := describeImport(t, file, false) + " " + describeImport(t, file, true); got != want {
			t.Errorf("%d changes: got %s, want %s", changes, got, want)
		}
	}
}

func TestImportLeavesNoWorkForTheFirstStart(t *testing.T) {
	file, dir := etcdFile(t, 3000), t.TempDir()
	must(t, Import(t.Context(), file, dir, false, nil))
	started := importFile(t, file, FoundingOptions{})
	must(t, started.Purged(t.Context()))
	want := len(versions(t, started.Store))
	started.checkIndex(t)
	must(t, ReadSnapshot(vfs.Default, dir, func(s *Store) error {
		d := s.engine().Live()
		if size := d.DB.Metrics().Levels[0].TablesSize; !d.Index.Complete() || size > 10_000 {
			t.Errorf("the index is complete: %t; bytes in level 0: %d", d.Index.Complete(), size)
		}
		if got := len(versions(t, s)); got != want {
			t.Errorf("%d versions were imported, but only %d remain after a purge", got, want)
		}
		return nil
	}))
}
