package kv

import (
	"context"
	"crypto/rand"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestUsed checks that the used size grows by what is written, before and after a
// flush, without counting it twice.
func TestUsed(t *testing.T) {
	d := newDriver(t)
	if used := d.Used(); used > 4<<10 {
		t.Errorf("an empty store uses %d bytes", used)
	}
	const size = 1 << 20
	value := make([]byte, size/64)
	write := func() {
		for i := range 64 {
			rand.Read(value)
			d.do(&pb.PutRequest{Key: fmt.Append(nil, i), Value: value})
		}
	}
	write()
	if used := d.Used(); used < size || used > size*3/2 {
		t.Errorf("%d bytes are used after %d were written", used, size)
	}
	must(t, d.Prepare())
	if used := d.Used(); used < size || used > size*5/4 {
		t.Errorf("%d bytes are used after %d were flushed", used, size)
	}
	write()
	if used := d.Used(); used < 2*size || used > 3*size {
		t.Errorf("%d bytes are used after %d were written", used, 2*size)
	}
	must(t, d.Reclaim(context.Background()))
	if used := d.Used(); used < 2*size || used > 9*size/4 {
		t.Errorf("%d bytes are used after a rewrite without a compaction", used)
	}
}

// Pebble empties a batch that has more than half the size of a memtable when it applies it.
func TestLargeBatchCountsAsWritten(t *testing.T) {
	d := newDriver(t)
	size := d.opt.FlushBytes
	d.do(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, size)})
	if written := d.Written(); written < size {
		t.Errorf("%d bytes count as written, want at least %d", written, size)
	}
}

// TestReclaim checks that Reclaim frees the space of deleted and compacted keys.
func TestReclaim(t *testing.T) {
	d := newDriver(t)
	value := make([]byte, 16<<10)
	for i := range 64 {
		rand.Read(value)
		d.do(&pb.PutRequest{Key: fmt.Append(nil, i), Value: value})
	}
	d.do(&pb.DeleteRangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	rev, _ := d.Revision()
	d.do(&pb.CompactionRequest{Revision: rev})
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	must(t, d.Reclaim(ctx))
	if used := d.Used(); used > 64<<10 {
		t.Errorf("%d bytes are used after everything was deleted", used)
	}
}

// nearlyFullDisk reports too little free space for any compaction.
type nearlyFullDisk struct{ vfs.FS }

func (nearlyFullDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 1 << 20}, nil
}

// The output of a compaction may fit only without the compacted history. If the purge waited for that compaction,
// neither would ever finish.
func TestPurgeDoesNotWaitForACompactionThatLacksSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := openDriver(t, smallOptions(nearlyFullDisk{vfs.NewMem()}), func(s *Store) { s.engine().Purge.Batch = 1 })
		for range 30 {
			d.put("a", "1")
			must(t, d.Prepare())
		}
		rev, _ := d.Revision()
		d.do(&pb.CompactionRequest{Revision: rev})
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		must(t, d.Purged(ctx))
	})
}

// A member that is short of space may receive a snapshot. Its old database must then be deleted, not rewritten.
func TestReclaimReleasesAReplacedDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := openDriver(t, smallOptions(nearlyFullDisk{vfs.NewMem()}))
		must(t, d.opt.FS.MkdirAll("snapshot", 0o755))
		d.put("a", "1")
		must(t, d.Checkpoint("snapshot"))
		index := d.index
		for range 20 {
			d.put("a", "2")
			must(t, d.Prepare())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		reclaimed := make(chan error)
		go func() { reclaimed <- d.Reclaim(ctx) }()
		time.Sleep(time.Second)
		must(t, d.Restore("snapshot", index))
		if err := <-reclaimed; ctx.Err() != nil {
			t.Errorf("Reclaim went on with the replaced database: %v", err)
		}
	})
}
