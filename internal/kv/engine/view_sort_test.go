package engine

import (
	"math/rand/v2"
	"slices"
	"sort"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// etcd sorts with sort.Sort, and clients see its order of keys that compare equal.
func TestEqualKeysHaveTheOrderOfSortSort(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 0))
	for n := 0; n < 3000; n += 1 + n/4 {
		for _, order := range []pb.RangeRequest_SortOrder{pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND} {
			var got []*mvccpb.KeyValue
			for range n {
				got = append(got, &mvccpb.KeyValue{Version: rnd.Int64N(10)})
			}
			want := byVersion(slices.Clone(got))
			if order == pb.RangeRequest_DESCEND {
				sort.Sort(sort.Reverse(want))
			} else {
				sort.Sort(want)
			}
			if sortKVs(got, &pb.RangeRequest{SortTarget: pb.RangeRequest_VERSION, SortOrder: order}); !slices.Equal(got, want) {
				t.Fatalf("%d keys, %v: the order differs", n, order)
			}
		}
	}
}

type byVersion []*mvccpb.KeyValue

func (s byVersion) Len() int           { return len(s) }
func (s byVersion) Less(i, j int) bool { return s[i].Version < s[j].Version }
func (s byVersion) Swap(i, j int)      { s[i], s[j] = s[j], s[i] }
