package gateway

import (
	"bufio"
	"bytes"
	"encoding/json"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func TestJSONInPiecesIsTheSame(t *testing.T) {
	var kvs []*mvccpb.KeyValue
	for _, n := range []int{0, 1, wholeBytes, base64Bytes - 1, base64Bytes, 3*base64Bytes + 1} {
		kvs = append(kvs, &mvccpb.KeyValue{Key: []byte("k"), Value: bytes.Repeat([]byte{0xfb}, n), ModRevision: 1 << 60, Lease: -1})
	}
	header := &pb.ResponseHeader{ClusterId: 1 << 63}
	list := &pb.RangeResponse{Header: header, Kvs: kvs, More: true, Count: 9}
	for _, m := range []proto.Message{
		&pb.RangeResponse{},
		list,
		&pb.TxnResponse{Succeeded: true, Responses: []*pb.ResponseOp{
			{Response: &pb.ResponseOp_ResponseRange{ResponseRange: list}},
			{Response: &pb.ResponseOp_ResponsePut{ResponsePut: &pb.PutResponse{}}},
		}},
		&pb.WatchResponse{WatchId: 3, CancelReason: "{}", Events: []*mvccpb.Event{{Type: mvccpb.Event_DELETE, Kv: kvs[0], PrevKv: kvs[5]}}},
		&pb.LeaseTimeToLiveResponse{ID: 4, GrantedTTL: 5, Keys: [][]byte{kvs[4].Value, {}}},
	} {
		var pieces, got, want bytes.Buffer
		w := jsonWriter{Writer: bufio.NewWriter(&pieces)}
		w.message(m.ProtoReflect())
		whole, err := marshaler().Marshal(m)
		for _, err := range []error{err, w.finish(), json.Compact(&got, pieces.Bytes()), json.Compact(&want, whole)} {
			if err != nil {
				t.Fatal(err)
			}
		}
		if got.String() != want.String() {
			t.Errorf("got  %.500s\nwant %.500s", &got, &want)
		}
	}
}
