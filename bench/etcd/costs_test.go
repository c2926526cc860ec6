package main

import (
	"context"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/bench/internal/measure"
)

// fakeStore serves ranges of objects that were created in one revision. It passes each
// response through change.
type fakeStore struct {
	pb.KVClient
	objects
	change func(*pb.RangeResponse)
}

func (s *fakeStore) Range(_ context.Context, req *pb.RangeRequest, _ ...grpc.CallOption) (*pb.RangeResponse, error) {
	resp := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 2}}
	value := make([]byte, s.valueBytes)
	if req.KeysOnly {
		value = nil
	}
	for i := range s.keys {
		key := s.key(i)
		if key != string(req.Key) && (key < string(req.Key) || key >= string(req.RangeEnd)) {
			continue
		}
		resp.Count++
		if req.Limit > 0 && resp.Count > req.Limit {
			resp.More = true
		} else if !req.CountOnly {
			resp.Kvs = append(resp.Kvs, &mvccpb.KeyValue{Key: []byte(key), Value: value, CreateRevision: 2})
		}
	}
	s.change(resp)
	return resp, nil
}

// A server must not win by leaving out work.
func TestReadsRejectWrongResponses(t *testing.T) {
	o := pods(1200)
	loads := map[string]prepareFunc{
		"list":          o.pagedList,
		"count":         o.countOnly,
		"limit":         o.limitOne,
		"keys only":     o.keysOnly,
		"first created": o.firstCreated,
		"get":           o.randomGets,
	}
	changeLast := func(f func(*mvccpb.KeyValue)) func(*pb.RangeResponse) {
		return func(r *pb.RangeResponse) {
			if len(r.Kvs) > 0 {
				f(r.Kvs[len(r.Kvs)-1])
			}
		}
	}
	for _, c := range []struct {
		fault  string
		change func(*pb.RangeResponse)
		passes []string // loads that don't depend on the changed field
	}{
		{"none", func(*pb.RangeResponse) {}, []string{"list", "count", "limit", "keys only", "first created", "get"}},
		{"count", func(r *pb.RangeResponse) { r.Count-- }, nil},
		{"missing key", func(r *pb.RangeResponse) { r.Kvs = r.Kvs[min(1, len(r.Kvs)):] }, []string{"count"}},
		{"missing value", changeLast(func(kv *mvccpb.KeyValue) { kv.Value = nil }), []string{"count", "keys only"}},
		{"other key", changeLast(func(kv *mvccpb.KeyValue) { kv.Key, kv.CreateRevision = []byte("x"), 3 }), []string{"count"}},
	} {
		for name, prepare := range loads {
			store := &fakeStore{objects: o, change: func(*pb.RangeResponse) {}}
			task, err := prepare(t.Context(), &clientv3.Client{KV: clientv3.NewKVFromKVClient(store, nil)})
			if err != nil {
				t.Fatal(err)
			}
			store.change = c.change
			if err := task.Do(t.Context(), 0, 0); (err == nil) != slices.Contains(c.passes, name) {
				t.Errorf("load %q with the fault %q: got the error %v", name, c.fault, err)
			}
		}
	}
}

func TestCostLoadsShareServersOfTheirSize(t *testing.T) {
	s, err := parse([]string{"-only", "costs", "-sizes", "1000,10000", "-values", "5"})
	if err != nil {
		t.Fatal(err)
	}
	u := s.suites[0]
	var got []string
	for _, group := range u.groups(s.points(u, measure.About{})) {
		got = append(got, group[0].cluster.size)
	}
	want := []string{
		"1000 keys", "500 deletes", "10000 keys", "5000 deletes", "5 of 2 KB", "5 of 1 MB",
		"2000 versions each", "10000 prefixes",
	}
	if !slices.Equal(got, want) {
		t.Errorf("servers for %q, want %q", got, want)
	}
}
