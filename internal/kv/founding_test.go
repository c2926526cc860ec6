package kv

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/snapshotv1"
	"github.com/musterhq/muster/statemachine"
)

// saveBackup returns a native snapshot file of the store.
func saveBackup(t testing.TB, s *Store) ([]byte, snapshotv1.Header) {
	t.Helper()
	file, err := readExport(s.ExportNative(t.Context(), NativeOptions{KeepCompacted: true}))
	must(t, err)
	h, err := snapshotv1.Verify(bytes.NewReader(file))
	must(t, err)
	return file, h
}

// restoreBackup extracts a backup, prepares it for a new cluster, and opens a new
// store with it.
func restoreBackup(t testing.TB, file []byte, opt FoundingOptions) *driver {
	t.Helper()
	d := &driver{TB: t, Store: New(smallOptions(vfs.NewMem()))}
	disk := d.opt.FS
	must(t, disk.MkdirAll("image", 0o755))
	must(t, disk.MkdirAll("kv", 0o755))
	_, err := snapshotv1.Extract(bytes.NewReader(file), disk, "image")
	must(t, err)
	d.index, err = PrepareFounding(disk, "image", opt)
	must(t, err)
	_, err = d.Open("kv")
	must(t, err)
	must(t, d.Restore("image", d.index))
	t.Cleanup(func() { must(t, d.Close()) })
	return d
}

// TestBackupUnderLoad checks that a backup taken during writes contains the keys of
// exactly the revision in its header.
func TestBackupUnderLoad(t *testing.T) {
	d := newDriver(t)
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			v := fmt.Append(nil, i)
			cmd := encode(t, &pb.TxnRequest{
				Success: []*pb.RequestOp{putOp("a", string(v)), putOp("b", string(v)), putOp("c"+string(v), strings.Repeat("x", 500))},
			})
			d.index++
			if _, err := d.Apply(d.index, []statemachine.Entry{{Index: d.index, Command: cmd}}); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	type taken struct {
		file []byte
		h    snapshotv1.Header
	}
	var all []taken
	for range 5 {
		before, _ := d.Revision()
		file, h := saveBackup(t, d.Store)
		if h.Revision < before {
			t.Errorf("the backup has revision %d, but revision %d was applied before it", h.Revision, before)
		}
		all = append(all, taken{file, h})
	}
	close(stop)
	<-done
	for _, b := range all {
		got := restoreBackup(t, b.file, FoundingOptions{})
		if rev, _ := got.Revision(); rev != b.h.Revision || got.index != max(b.h.Applied, firstIndex) {
			t.Errorf("the backup has revision %d and index %d, but its header is %+v", rev, got.index, b.h)
		}
		if was, is := d.hashKV(b.h.Revision), got.hashKV(b.h.Revision); was.Sum != is.Sum {
			t.Errorf("hash at revision %d: backup %08x, store %08x", b.h.Revision, is.Sum, was.Sum)
		}
	}
	if left, err := d.opt.FS.List("kv"); err != nil || len(left) != 2 {
		t.Errorf("leftover files in the store's directory: %v, %v", left, err)
	}
}

// TestPrepareFounding checks the initial state of a new cluster that starts from a
// backup.
func TestPrepareFounding(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	d.put("a", "2")
	d.do(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
	file, _ := saveBackup(t, d.Store)

	same := restoreBackup(t, file, FoundingOptions{})
	same.expect(all(), "a=2@2.3.2", false, 1)
	same.expect(&pb.RangeRequest{Key: []byte("a"), Revision: 2}, "a=1@2.2.1", false, 1)
	if n := len(same.Alarms()); n != 0 {
		t.Errorf("%d alarms, want none", n)
	}
	same.put("b", "3")
	same.expect(all(), "a=2@2.3.2 b=3@4.4.1", false, 2)

	bumped := restoreBackup(t, file, FoundingOptions{BumpRevision: 100, MarkCompacted: true})
	if rev, compacted := bumped.Revision(); rev != 103 || compacted != 103 {
		t.Errorf("bumped by 100: revision %d, compacted %d", rev, compacted)
	}
	bumped.put("b", "3")
	bumped.expect(all(), "a=2@2.3.2 b=3@104.104.1", false, 2)

	disk := vfs.NewMem()
	must(t, disk.MkdirAll("image", 0o755))
	_, err := snapshotv1.Extract(bytes.NewReader(file), disk, "image")
	must(t, err)
	info, err := InspectSnapshot(context.Background(), disk, "image")
	must(t, err)
	if info.Revision != 3 || info.Keys != 1 || info.Versions != 2 || info.Compacted != -1 || info.Hash != d.hashKV(0) {
		t.Errorf("inspected: %+v", info)
	}
	if _, err := PrepareFounding(disk, "nowhere", FoundingOptions{}); err == nil {
		t.Error("prepared a missing snapshot")
	}
	if _, err := InspectSnapshot(context.Background(), disk, "nowhere"); err == nil {
		t.Error("inspected a missing snapshot")
	}
	for _, by := range []int64{-1, math.MaxInt64} {
		if _, err := PrepareFounding(disk, "image", FoundingOptions{BumpRevision: by}); err == nil {
			t.Errorf("accepted invalid BumpRevision %d", by)
		}
	}
}

// TestPrepareFoundingResetsLeaseTerm checks that the first leader of a new cluster
// can take over leases that had a leader with a higher term in the old cluster.
func TestPrepareFoundingResetsLeaseTerm(t *testing.T) {
	d := newDriver(t)
	d.do(&pb.LeaseGrantRequest{ID: 7, TTL: 60})
	d.do(&pb.PutRequest{Key: []byte("a"), Lease: 7})
	must(t, d.doAsLeader(EncodeLeaseCheckpoint(57, 9, remainingTTL(7, 30))))
	file, _ := saveBackup(t, d.Store)

	n := restoreBackup(t, file, FoundingOptions{})
	if l, ok := n.Lease(7); !ok || l.Remaining != 30 {
		t.Errorf("lease %+v, %v; want 30 seconds remaining", l, ok)
	}
	must(t, n.doAsLeader(EncodeLeaseCheckpoint(2, 1, &pb.LeaseCheckpointRequest{})))
	must(t, n.doAsLeader(EncodeLeaseExpiry(2, 7)))
	n.expect(all(), "", false, 0)
}

// TestBackupOfEmptyStore checks that a cluster can start from a backup of an empty
// store.
func TestBackupOfEmptyStore(t *testing.T) {
	file, h := saveBackup(t, newDriver(t).Store)
	got := restoreBackup(t, file, FoundingOptions{})
	if rev, _ := got.Revision(); rev != 1 || h.Revision != 1 || got.index != firstIndex {
		t.Errorf("revision %d, header %+v, index %d", rev, h, got.index)
	}
}

// TestOpenDeletesLeftoverBackup checks that Open deletes a backup that was never
// closed.
func TestOpenDeletesLeftoverBackup(t *testing.T) {
	disk := vfs.NewMem()
	must(t, disk.MkdirAll("kv", 0o755))
	s := New(smallOptions(disk))
	_, err := s.Open("kv")
	must(t, err)
	e, err := s.ExportNative(t.Context(), NativeOptions{})
	must(t, err)
	defer e.Close() // too late to delete its files
	_, err = io.Copy(io.Discard, e)
	must(t, err)
	must(t, s.Close())
	s = New(smallOptions(disk))
	_, err = s.Open("kv")
	must(t, err)
	defer s.Close()
	if left, err := disk.List("kv"); err != nil || len(left) != 2 {
		t.Errorf("leftover files in the store's directory: %v, %v", left, err)
	}
}
