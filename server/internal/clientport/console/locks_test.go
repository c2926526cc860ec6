package console

import (
	"fmt"
	"math"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// putLeased writes a key with a new lease.
func (s *testStore) putLeased(key string, lease int64) {
	s.apply(kv.Encode(&pb.LeaseGrantRequest{ID: lease, TTL: 60}))
	s.apply(kv.Encode(&pb.PutRequest{Key: []byte(key), Lease: lease}))
}

func (s *testStore) wantLocks(r locksRequest, want string) {
	s.t.Helper()
	var page table
	err := (&Console{Store: s}).listLocks(s.t.Context(), &page, r)
	var got []string
	for _, r := range page.Rows {
		got = append(got, fmt.Sprintf("%s %s %d %t", r.Lock, r.Key, r.Count, r.Foreign))
	}
	if err != nil || strings.Join(got, ", ") != want {
		s.t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestOldestKeyHoldsOrBlocksALock(t *testing.T) {
	s := newStore(t, []string{"plain/0", "unleased/0"})
	s.putLeased("a/ff", 0xff)
	s.putLeased("a/-8000000000000000", math.MinInt64)
	s.putLeased("outer/inner/2", 2)
	s.putLeased("outer/3", 3)
	s.putLeased("plain/4", 4)
	s.putLeased("other-lease/4", 5)
	s.putLeased("suffix/16", 6)
	s.wantLocks(locksRequest{},
		"a/ a/ff 2 false, outer/ outer/inner/2 1 true, outer/inner/ outer/inner/2 1 false, plain/ plain/0 1 true")
	s.wantLocks(locksRequest{Prefix: []byte("out"), Offset: 1}, "outer/inner/ outer/inner/2 1 false")
}

func TestLockWithTooManyKeysNamesNoHolder(t *testing.T) {
	depth.Slow(t)
	s := newStore(t, nil)
	s.putLeased("a/1", 1)
	for i := range int64(scanBytes >> 18) {
		s.putLeased(fmt.Sprint("a/", i, strings.Repeat("x", 1<<18)), i+2)
	}
	s.wantLocks(locksRequest{}, "a/  0 false")
}
