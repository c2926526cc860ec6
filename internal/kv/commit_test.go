package kv

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/statemachine"
)

// slowFS takes one second to create a table, in the fake time of the synctest
// bubble.
type slowFS struct{ vfs.FS }

func (f slowFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		time.Sleep(time.Second)
	}
	return f.FS.Create(name, c)
}

// TestOnCommitReportsSlowDisk checks that OnCommit reports no delay until more data
// waits to be flushed than the disk can keep up with.
func TestOnCommitReportsSlowDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var took []time.Duration
		fs := slowFS{vfs.NewMem()}
		must(t, fs.MkdirAll("d", 0o755))
		s := New(Options{FS: fs, FlushBytes: 64 << 10, OnCommit: func(d time.Duration) { took = append(took, d) }})
		if _, err := s.Open("d"); err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		cmd, err := Encode(&pb.PutRequest{Key: []byte("k"), Value: make([]byte, 8<<10)})
		must(t, err)
		for i := range uint64(100) {
			if _, err := s.Apply(i+1, []statemachine.Entry{{Index: i + 1, Command: cmd}}); err != nil {
				t.Fatal(err)
			}
		}
		if len(took) != 100 {
			t.Fatalf("OnCommit was called %d times, want 100", len(took))
		}
		var waited int
		for i, d := range took {
			if d > 0 {
				waited++
			}
			if i < 10 && d > 0 {
				t.Errorf("commit %d took %v, want 0", i, d)
			}
		}
		if waited == 0 || waited > 50 {
			t.Errorf("%d commits waited for the slow disk: %v", waited, took)
		}
	})
}
