package kv

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestLastChangeFindsPutsAndDeletions(t *testing.T) {
	d := newDriver(t)
	d.put("a", "first") // revision 2
	d.put("ab", "")
	d.delete("a") // revision 4
	d.put("ab", "")
	d.put("a", "second") // revision 6

	key := []byte("a")
	first := &mvccpb.KeyValue{Key: key, Value: []byte("first"), CreateRevision: 2, ModRevision: 2, Version: 1}
	deleted := &mvccpb.KeyValue{Key: key, ModRevision: 4}
	second := &mvccpb.KeyValue{Key: key, Value: []byte("second"), CreateRevision: 6, ModRevision: 6, Version: 1}
	expect := func(rev int64, want *mvccpb.KeyValue, wantErr error) {
		t.Helper()
		if got, err := d.LastChange(key, rev); !proto.Equal(got, want) || !errors.Is(err, wantErr) {
			t.Errorf("LastChange at revision %d = %v, %v; want %v, %v", rev, got, err, want, wantErr)
		}
	}
	for rev, want := range []*mvccpb.KeyValue{0: second, 1: nil, 2: first, 3: first, 4: deleted, 5: deleted, 6: second} {
		expect(int64(rev), want, nil)
	}
	expect(7, nil, ErrFutureRev)

	// A compaction keeps the value that is current at its revision.
	d.do(&pb.CompactionRequest{Revision: 3})
	expect(2, nil, ErrCompacted)
	expect(3, first, nil)

	// A compaction keeps a deletion only if the deletion has the same revision.
	d.do(&pb.CompactionRequest{Revision: 4})
	expect(4, deleted, nil)
	d.do(&pb.CompactionRequest{Revision: 5})
	expect(5, nil, nil)
	expect(0, second, nil)
}
