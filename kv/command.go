package kv

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/kv"
)

// Reply is the result of a command, as Node.Propose returns it. Exactly one field is set.
type Reply struct {
	Response proto.Message // *PutResponse, *DeleteRangeResponse, *TxnResponse or *CompactionResponse
	Err      error         // why the command was refused; it has changed nothing on any member
}

// Check validates a *RangeRequest, *PutRequest, *DeleteRangeRequest, *TxnRequest or *CompactionRequest, independently
// of the content of the store. As in etcd, a transaction may have up to 128 operations in each branch.
func Check(request any) error { return kv.Check(request) }

// EncodePut encodes a put as a command, or returns the error of [Check].
func EncodePut(r *pb.PutRequest) ([]byte, error) { return encode(r) }

// EncodeDeleteRange encodes a delete as a command, or returns the error of [Check].
func EncodeDeleteRange(r *pb.DeleteRangeRequest) ([]byte, error) { return encode(r) }

// EncodeTxn encodes a transaction as a command, or returns the error of [Check].
func EncodeTxn(r *pb.TxnRequest) ([]byte, error) { return encode(r) }

// encode checks a request first, because the store would apply an invalid one, and could then not be restored.
func encode(request proto.Message) ([]byte, error) {
	if err := Check(request); err != nil {
		return nil, err
	}
	return kv.Encode(request)
}

// EncodeCompaction encodes a compaction as a command. Each member frees the disk space afterwards, in the background.
func EncodeCompaction(r *pb.CompactionRequest) ([]byte, error) { return kv.Encode(r) }

// EncodeBump encodes a command for muster.RecoverOptions.Command. It raises the revision by the given amount and marks
// all history as compacted, as [FoundingOptions] can for a restore. EncodeBump returns nil if by is 0.
func EncodeBump(by int64) ([]byte, error) { return kv.EncodeBump(by) }
