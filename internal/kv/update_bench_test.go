package kv

import (
	"fmt"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/statemachine"
)

// updateTxn returns the transaction with which Kubernetes updates a key that was last changed at rev.
func updateTxn(key, value []byte, rev int64) *pb.TxnRequest {
	unchanged := &pb.Compare{Key: key, Target: pb.Compare_MOD, TargetUnion: &pb.Compare_ModRevision{ModRevision: rev}}
	put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}
	get := &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}
	return &pb.TxnRequest{
		Compare: []*pb.Compare{unchanged},
		Success: []*pb.RequestOp{{Request: put}},
		Failure: []*pb.RequestOp{{Request: get}},
	}
}

// benchUpdates returns a store, and a function that updates one of its keys in an Apply call of its own. The values
// compress to half.
func benchUpdates(b *testing.B, keys, valueBytes int) (s *Store, update func(key int)) {
	s = benchStore(b, 0)
	revisions, value, random := make([]int64, keys), make([]byte, valueBytes), rand.NewChaCha8([32]byte{})
	entries := []statemachine.Entry{{Wanted: true}}
	return s, func(key int) {
		random.Read(value[:valueBytes/2])
		e := &entries[0]
		e.Index++
		e.Command, _ = appendCommand(e.Command[:0], updateTxn(numberedKey(key), value, revisions[key]), opTxn)
		results, err := s.Apply(e.Index, entries)
		if err != nil || !results[0].(Reply).Response.(*pb.TxnResponse).Succeeded {
			b.Fatal(results, err)
		}
		revisions[key], _ = s.Revision()
	}
}

func BenchmarkLoneUpdate(b *testing.B) {
	const keys = 20_000
	_, update := benchUpdates(b, keys, 4<<10)
	rnd := newRand(1)
	for _, key := range rnd.Perm(keys) {
		update(key)
	}
	cpu := cpuTime(b)
	for b.Loop() {
		update(rnd.IntN(keys))
	}
	b.ReportMetric(float64(cpuTime(b)-cpu)/float64(b.N), "cpu-ns/op")
}

func BenchmarkListOfKeysWithManyVersions(b *testing.B) {
	const keys, versions = 10, 2000
	for _, size := range []int{256, 4 << 10} {
		b.Run(fmt.Sprintf("%dB", size), func(b *testing.B) {
			s, update := benchUpdates(b, keys, size)
			for i := range keys * versions {
				update(i % keys)
			}
			r, cpu := numberedKeys(&pb.RangeRequest{}), cpuTime(b)
			for b.Loop() {
				if resp, err := s.Range(b.Context(), r); err != nil || len(resp.Kvs) != keys {
					b.Fatal(resp, err)
				}
			}
			b.ReportMetric(float64(cpuTime(b)-cpu)/float64(b.N), "cpu-ns/op")
		})
	}
}
