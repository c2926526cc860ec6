package kv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/wait"
)

func (d *driver) hashKV(rev int64) KeysHash {
	d.Helper()
	h, err := d.HashKV(context.Background(), rev)
	must(d, err)
	return h
}

// TestHashKV checks that the hash as of a revision covers all earlier versions, but
// neither later nor compacted ones.
func TestHashKV(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1") // 2
	d.put("a", "2") // 3
	d.put("b", "1") // 4
	at3 := d.hashKV(3)
	if at3.Revision != 3 || at3.Current != 4 || at3.Compacted != -1 {
		t.Errorf("got %+v", at3)
	}
	d.put("a", "3") // 5
	d.delete("b")   // 6
	if again := d.hashKV(3); again.Sum != at3.Sum || again.Current != 6 {
		t.Errorf("hash of revision 3: %+v, and before later writes %+v", again, at3)
	}
	if now, last := d.hashKV(0), d.hashKV(6); now != last || now.Sum == d.hashKV(5).Sum {
		t.Errorf("hash of the current revision %+v, of revision 6 %+v, of revision 5 %+v", now, last, d.hashKV(5))
	}
	other := newDriver(t)
	other.put("a", "not 1")
	other.put("a", "2")
	if h := other.hashKV(3); h.Sum == at3.Sum {
		t.Error("the hash does not cover old versions")
	}

	d.do(&pb.CompactionRequest{Revision: 4})
	if _, err := d.HashKV(context.Background(), 3); !errors.Is(err, ErrCompacted) {
		t.Errorf("a compacted revision: %v, want %v", err, ErrCompacted)
	}
	if _, err := d.HashKV(context.Background(), 7); !errors.Is(err, ErrFutureRev) {
		t.Errorf("a future revision: %v, want %v", err, ErrFutureRev)
	}
	other.put("b", "1")
	other.put("a", "3")
	other.delete("b")
	other.do(&pb.CompactionRequest{Revision: 4})
	if got, want := other.hashKV(5), d.hashKV(5); got != want || got.Compacted != 4 {
		t.Errorf("different hashes of stores that differ only in compacted history: %+v and %+v", got, want)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	must(t, d.hashing.Acquire(t.Context(), 1)) // another hash is being computed
	if _, err := d.HashKV(ctx, 0); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled while another hash was computed: %v", err)
	}
	d.hashing.Release(1)
}

// TestHashCoversUnversionedRecords checks that alarms and other unversioned records
// are part of the hash.
func TestHashCoversUnversionedRecords(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	before, _, err := d.Hash(context.Background())
	must(t, err)
	keys := d.hashKV(0)
	d.do(&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
	after, _, err := d.Hash(context.Background())
	must(t, err)
	if after == before {
		t.Error("an alarm doesn't change the hash")
	}
	if d.hashKV(0) != keys {
		t.Error("an alarm changes the hash of the keys")
	}
	_, err = d.Apply(d.index+1, nil) // an entry without a command for the store
	must(t, err)
	if again, _, err := d.Hash(context.Background()); err != nil || again != after {
		t.Errorf("the applied index changed the hash from %08x to %08x (%v)", after, again, err)
	}
}

// slowScan is a context that makes a scan take a millisecond for each key version. In virtual time, the scan would
// otherwise take no time, and so never pause.
type slowScan struct{ context.Context }

func (c slowScan) Err() error {
	time.Sleep(time.Millisecond)
	return c.Context.Err()
}

// A backup asks each member for a hash at one revision. If that request waited for a throttled hash, the revision
// could be compacted meanwhile.
func TestHashDoesNotWaitForOneThatPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 30
		const scanTime = keys * time.Millisecond // without pauses
		d := openDriver(t, Options{FS: vfs.NewMem()})
		for i := range keys {
			d.put(fmt.Sprint(i), strings.Repeat("v", 16<<10))
		}
		want := d.hashKV(0)
		done := make(chan struct{})
		go func() {
			defer close(done)
			if got, err := d.HashKV(slowScan{wait.AllowPauses(t.Context(), time.Hour)}, 0); err != nil || got != want {
				t.Errorf("the hash with pauses is %+v, want %+v; error: %v", got, want, err)
			}
		}()
		select {
		case <-done:
			t.Fatal("the first hash has not paused")
		case <-time.After(2 * scanTime):
		}
		began := time.Now()
		d.hashKV(0)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the second hash has waited for %v", waited)
		}
		<-done
	})
}

// HashKV holds a Pebble snapshot, which keeps old key versions on disk. Reclaim must wait for it, because the server
// calls Reclaim only once for each compaction.
func TestReclaimFreesHistoryThatAHashIsReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const versions = 200
		d := openDriver(t, Options{FS: vfs.NewMem()})
		value, random := make([]byte, 16<<10), rand.NewChaCha8([32]byte{})
		for range versions {
			random.Read(value)
			d.put("a", string(value))
		}
		hashed := make(chan error, 1)
		go func() {
			_, err := d.HashKV(slowScan{wait.AllowPauses(t.Context(), time.Hour)}, 0)
			hashed <- err
		}()
		synctest.Wait()
		before, began := d.Used(), time.Now()
		d.do(&pb.CompactionRequest{Revision: versions})
		must(t, d.Reclaim(t.Context()))
		if after := d.Used(); after > before/10 {
			t.Errorf("%d of %d bytes are still used", after, before)
		}
		if took := time.Since(began); took > 2*versions*time.Millisecond {
			t.Errorf("Reclaim took %v, so it has waited for the pauses of the hash", took)
		}
		must(t, <-hashed)
	})
}
