package kv_test

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/statemachine"
)

// The test damages the first block of each table, which holds the records that attach keys to leases. Unless Copy
// rebuilds those records, replaying the revocation of a lease leaves some of its keys behind.
func TestCopyOfADamagedStoreKnowsTheKeysOfALease(t *testing.T) {
	const keys, lease = 2000, 7
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fs := vfs.NewMem()
	open := func(dir string) *kv.Store {
		s := kv.New(kv.Options{FS: fs})
		_, err := s.Open(dir)
		check(err)
		return s
	}
	check(fs.MkdirAll("/old", 0o700))
	check(fs.MkdirAll("/new", 0o700))

	grant, err := kv.Encode(&pb.LeaseGrantRequest{ID: lease, TTL: 100})
	check(err)
	entries := []statemachine.Entry{{Index: 1, Command: grant}}
	for i := range keys + 1 {
		put := &pb.PutRequest{Key: fmt.Append(nil, "key", i), Lease: lease}
		if i == keys {
			put = &pb.PutRequest{Key: []byte("key0")} // only its older version has the lease
		}
		command, err := kv.Encode(put)
		check(err)
		entries = append(entries, statemachine.Entry{Index: uint64(i + 2), Command: command})
	}
	s := open("/old")
	_, err = s.Apply(uint64(len(entries)), entries)
	check(err)
	check(s.Close())

	names, err := fs.List("/old/db-000001")
	check(err)
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") {
			f, err := fs.OpenReadWrite("/old/db-000001/"+name, vfs.WriteCategoryUnspecified)
			check(err)
			_, err = io.WriteString(io.NewOffsetWriter(f, 20), "damage")
			check(err)
			check(f.Close())
		}
	}

	stopped, err := kv.InspectStopped(t.Context(), fs, "/old")
	if check(err); len(stopped.Damage) == 0 {
		t.Fatal("the store is not damaged")
	}
	_, err = stopped.Copy(t.Context(), "/new")
	check(err)
	s = open("/new")
	defer s.Close()
	if n, err := s.CountLeaseKeys(lease, 2*keys); n != keys-1 || err != nil {
		t.Errorf("the lease has %d keys, want %d; error: %v", n, keys-1, err)
	}
}
