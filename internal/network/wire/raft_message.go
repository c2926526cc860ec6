package wire

import (
	"bytes"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/protofield"
)

// decodeMessage decodes a Raft message with the same result as proto.Unmarshal; FuzzDecodeMessage checks this. It
// decodes the usual messages itself, because protobuf allocates memory for each of their numbers.
func decodeMessage(b []byte) (*raftpb.Message, error) {
	m := &struct {
		raftpb.Message
		kind    raftpb.MessageType
		numbers [12]uint64 // by field number
	}{}
	fields := [len(m.numbers)]**uint64{2: &m.To, 3: &m.From, 4: &m.Term, 5: &m.LogTerm, 6: &m.Index, 8: &m.Commit, 11: &m.RejectHint}
	usual := protofield.Each(b, func(field int, number uint64, content []byte) bool {
		switch {
		case content != nil && field == 7:
			e, ok := decodeEntry(content)
			m.Entries = append(m.Entries, e)
			return ok
		case content != nil && field == 12:
			m.Context = bytes.Clone(content)
		case content == nil && field == 1:
			m.kind, m.Type = raftpb.MessageType(number), &m.kind
		case content == nil && field < len(fields) && fields[field] != nil:
			m.numbers[field], *fields[field] = number, &m.numbers[field]
		default:
			return false
		}
		return true
	})
	if usual {
		return &m.Message, nil
	}
	return &m.Message, proto.Unmarshal(b, &m.Message)
}

// decodeEntry decodes a Raft entry. ok is false if b is invalid, or has an unknown field.
func decodeEntry(b []byte) (_ *raftpb.Entry, ok bool) {
	e := &struct {
		raftpb.Entry
		kind        raftpb.EntryType
		term, index uint64
	}{}
	return &e.Entry, protofield.Each(b, func(field int, number uint64, content []byte) bool {
		switch {
		case content != nil && field == 4:
			e.Data = bytes.Clone(content)
		case content == nil && field == 1:
			e.kind, e.Type = raftpb.EntryType(number), &e.kind
		case content == nil && field == 2:
			e.term, e.Term = number, &e.term
		case content == nil && field == 3:
			e.index, e.Index = number, &e.index
		default:
			return false
		}
		return true
	})
}
