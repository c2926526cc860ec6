package etcdapi

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/clientport/budget"
)

func TestLargeMessagesAreEncodedLikeSmallOnes(t *testing.T) {
	if n := new(mvccpb.KeyValue).ProtoReflect().Descriptor().Fields().Len(); n != 6 {
		t.Fatalf("KeyValue has %d fields: add the new ones to encoder.keyValues", n)
	}
	rnd := rand.New(rand.NewPCG(1, 2))
	number := func() int64 { return []int64{0, 1, 300, -1, rnd.Int64()}[rnd.IntN(5)] }
	text := func() []byte { return bytes.Repeat([]byte{byte(rnd.Uint32())}, rnd.IntN(1<<rnd.IntN(18))) }
	one := func() *mvccpb.KeyValue {
		return &mvccpb.KeyValue{
			Key: text(), Value: text(), CreateRevision: number(), ModRevision: number(), Version: number(), Lease: number(),
		}
	}
	list := func() (kvs []*mvccpb.KeyValue) {
		for range rnd.IntN(30) {
			kvs = append(kvs, one())
		}
		return kvs
	}
	header := &pb.ResponseHeader{ClusterId: 1, Revision: 2}
	b := budget.New(1<<20, slog.New(slog.DiscardHandler))
	for range 30 {
		txn := func(last *pb.TxnResponse) *pb.TxnResponse {
			return &pb.TxnResponse{Header: header, Succeeded: true, Responses: []*pb.ResponseOp{
				{Response: &pb.ResponseOp_ResponseRange{ResponseRange: &pb.RangeResponse{Kvs: list()}}},
				{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{PrevKv: one()}}},
				{Response: &pb.ResponseOp_ResponseDeleteRange{ResponseDeleteRange: &pb.DeleteRangeResponse{Deleted: 3, PrevKvs: list()}}},
				{Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: last}},
			}}
		}
		for _, m := range []proto.Message{
			&pb.RangeResponse{},
			&pb.RangeResponse{Header: header, Kvs: list(), More: true, Count: 7},
			&pb.RangeStreamResponse{RangeResponse: &pb.RangeResponse{Kvs: list()}},
			txn(txn(&pb.TxnResponse{})),
			&pb.WatchResponse{
				Header: header, Fragment: true,
				Events: []*mvccpb.Event{{Type: mvccpb.Event_DELETE, Kv: one(), PrevKv: one()}, {Kv: one()}},
			},
			&pb.LeaseTimeToLiveResponse{TTL: -1, Keys: [][]byte{text(), {}, text()}},
		} {
			want, err := proto.Marshal(m)
			if err != nil {
				t.Fatal(err)
			}
			l, err := encodeLarge(m, b.Open(budget.Request{}).Charge(1))
			if err != nil {
				t.Fatal(err)
			}
			sent := l.buffers(t.Context())
			l.free()
			if !bytes.Equal(sent.Materialize(), want) {
				t.Fatalf("the encoding of a %T differs", m)
			}
			if used := b.Stats().Used; used < int64(len(want)) || used > int64(len(want))+chunkBytes {
				t.Fatalf("%d bytes are reserved for %d", used, len(want))
			}
			if sent.Free(); b.Stats().Used != 0 {
				t.Fatalf("%d bytes stay reserved", b.Stats().Used)
			}
		}
	}
}

// gRPC never frees a message that it queues just after the reset of its stream. It does free one that was queued
// before the stream ended, and needs its memory until then.
func TestResetStreamReleasesDroppedMessage(t *testing.T) {
	for _, resetFirst := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			b := budget.New(1<<20, slog.New(slog.DiscardHandler))
			m := &pb.SnapshotResponse{Blob: make([]byte, 3*chunkBytes)}
			l, err := encodeLarge(m, b.Open(budget.Request{}).Charge(1))
			if err != nil {
				t.Fatal(err)
			}
			ctx, endStream := context.WithCancel(t.Context())
			sent := l.buffers(ctx)
			l.free()
			sent.Ref() // for the transport's queue
			if resetFirst {
				endStream()
			}
			sent.Free() // SendMsg returns
			endStream()
			synctest.Wait()
			if used := b.Stats().Used; (used == 0) != resetFirst {
				t.Errorf("reset before the message was queued: %t; %d bytes are reserved", resetFirst, used)
			}
		})
	}
}
