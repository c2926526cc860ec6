package kv

import (
	"context"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv/migrationstate"
)

func (s *Store) expectKeyCount(t testing.TB, want int64) {
	t.Helper()
	if got, err := s.CountKeys(context.Background()); got != want || err != nil {
		t.Fatalf("counted %d keys, want %d: %v", got, want, err)
	}
}

func TestKeysAreScannedOnlyOnce(t *testing.T) {
	d := newDriver(t)
	d.put("a", "1")
	d.put("b", "1")
	d.expectKeyCount(t, 2)
	d.put("a", "2")
	d.delete("b")
	d.delete("b")
	d.do(&pb.LeaseGrantRequest{ID: 1, TTL: 5})
	d.do(&pb.PutRequest{Key: []byte("b"), Lease: 1})
	d.expectKeyCount(t, 2)
	d.do(&pb.LeaseRevokeRequest{ID: 1})

	ended, cancel := context.WithCancel(t.Context())
	cancel() // a scan would fail
	if n, err := d.CountKeys(ended); n != 1 || err != nil {
		t.Errorf("counted %d keys, want 1: %v", n, err)
	}
}

func TestKeyCountDuringAMigration(t *testing.T) {
	d := newDriver(t)
	d.step(migrationstate.Step{Control: &migrationstate.Control{Phase: migrationstate.Following}}, nil)
	d.step(migrationstate.Step{Seq: 1, Changes: created("a", 2, 0)}, nil)
	d.expectKeyCount(t, 1)
	before := d.engine().State()
	d.step(migrationstate.Step{Seq: 1, After: d.Migration().Last, Changes: created("b", 2, 1), Revision: 2}, nil)
	if n, err := scanKeyCount(t.Context(), d.engine().Live(), before); n != 1 || err != nil {
		t.Errorf("a scan that began in the middle of the revision counted %d keys, want 1: %v", n, err)
	}
	// etcd has compacted the delete between the two creations of this key.
	d.step(migrationstate.Step{Seq: 1, After: d.Migration().Last, Changes: created("a", 4, 0), Revision: 4}, nil)
	d.expectKeyCount(t, 2)
}
