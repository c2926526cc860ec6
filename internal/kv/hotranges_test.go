package kv

import (
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// Lists of keys with many versions may come from memory. Gets of single keys never do.
func TestRepeatedListsAgreeWithGets(t *testing.T) {
	depth.Slow(t)
	const keys = 12
	d, rnd := newDriver(t), newRand(1)
	check := func(from, to int, rev int64) {
		want := &pb.RangeResponse{}
		got := d.get(&pb.RangeRequest{Key: numberedKey(from), RangeEnd: numberedKey(to), Revision: rev})
		if rev == 0 {
			rev = got.Header.Revision
		}
		for i := from; i < to; i++ {
			want.Kvs = append(want.Kvs, d.get(&pb.RangeRequest{Key: numberedKey(i), Revision: rev}).Kvs...)
		}
		if want.Header, want.Count = got.Header, int64(len(want.Kvs)); !proto.Equal(got, want) {
			t.Errorf("keys %d to %d at revision %d: got %v, want %v", from, to, rev, got, want)
		}
	}
	for i := 0; i < 1000 && !t.Failed(); i++ {
		var reader sync.WaitGroup
		reader.Go(func() { check(2, keys-2, 0) })
		if key := string(numberedKey(rnd.IntN(keys))); rnd.IntN(40) == 0 {
			d.delete(key)
		} else {
			d.put(key, fmt.Sprint(i))
		}
		reader.Wait()
		current, _ := d.Revision()
		for _, rev := range []int64{0, 0, max(1, current-rnd.Int64N(4))} {
			check(rnd.IntN(keys/2), rnd.IntN(keys+1), rev)
		}
	}
}
