package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
)

// Forward contains proposals that a follower sends to its leader.
//
// The leader accepts them only in the given term, and detects duplicates by their sequence numbers. It is enough to
// keep those numbers in memory, because a leader that restarts never leads the same term again.
type Forward struct {
	Term  uint64
	First RequestID // of the first command; the others have the following numbers
	Cmds  [][]byte
}

// ForwardReject tells a follower that the leader did not propose some forwarded
// commands: Count commands, with sequence numbers starting at First.
type ForwardReject struct {
	First      RequestID
	Count      uint64
	Overloaded bool // the reason; if false, the node is not the leader of that term
}

// Stall is a follower's report to its leader that its disk or its state machine has stalled.
// The follower repeats it until the stall ends.
type Stall struct {
	Log   uint64 // how long the log writer has been stalled, in milliseconds; 0: it works
	Apply uint64 // how long the applier has been hanging, in milliseconds; 1: it hung recently, but works now
}

// Batch is the content of a KindMessages frame.
type Batch struct {
	Raft     []*raftpb.Message
	Forwards []Forward
	Rejects  []ForwardReject
	Stall    *Stall // nil: nothing to report

	FromWitness bool // the sender has a witness token. It is not sent: the transport of the receiver sets it
}

// ErrCorruptBatch is returned if a batch can't be decoded.
var ErrCorruptBatch = errors.New("corrupt message batch")

// Item tags inside a batch: tag byte | length uvarint | bytes.
const (
	itemRaft    = 1 // protobuf raftpb.Message
	itemForward = 2 // term uint64 LE | group, as in a commands entry
	itemReject  = 3 // origin, seq, count uint64 LE | overloaded byte
	itemStall   = 4 // log, apply uint64 LE
)

// AppendBatch appends the encoding of b to dst.
func AppendBatch(dst []byte, b *Batch) ([]byte, error) {
	var err error
	for _, m := range b.Raft {
		dst = append(dst, itemRaft)
		dst = binary.AppendUvarint(dst, uint64(proto.Size(m)))
		if dst, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend(dst, m); err != nil {
			return dst, fmt.Errorf("encode raft message: %w", err)
		}
	}
	for _, f := range b.Forwards {
		dst = append(dst, itemForward)
		start := len(dst)
		dst = binary.LittleEndian.AppendUint64(dst, f.Term)
		dst = AppendGroup(dst, f.First, f.Cmds)
		var length [binary.MaxVarintLen64]byte
		dst = slices.Insert(dst, start, binary.AppendUvarint(length[:0], uint64(len(dst)-start))...)
	}
	for _, r := range b.Rejects {
		dst = append(dst, itemReject)
		dst = binary.AppendUvarint(dst, 25)
		dst = binary.LittleEndian.AppendUint64(dst, uint64(r.First.Origin))
		dst = binary.LittleEndian.AppendUint64(dst, r.First.Seq)
		dst = binary.LittleEndian.AppendUint64(dst, r.Count)
		if r.Overloaded {
			dst = append(dst, 1)
		} else {
			dst = append(dst, 0)
		}
	}
	if s := b.Stall; s != nil {
		dst = append(dst, itemStall, 16)
		dst = binary.LittleEndian.AppendUint64(dst, s.Log)
		dst = binary.LittleEndian.AppendUint64(dst, s.Apply)
	}
	return dst, nil
}

// DecodeBatch decodes the result of [AppendBatch]. It keeps no reference to b.
func DecodeBatch(b []byte) (*Batch, error) {
	out := &Batch{}
	for len(b) > 0 {
		tag := b[0]
		size, n := binary.Uvarint(b[1:])
		if n <= 0 || size > uint64(len(b)-1-n) {
			return nil, fmt.Errorf("%w: bad item length", ErrCorruptBatch)
		}
		item := b[1+n : 1+n+int(size)]
		b = b[1+n+int(size):]
		if err := out.add(tag, item); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (out *Batch) add(tag byte, item []byte) error {
	switch tag {
	case itemRaft:
		m := &raftpb.Message{}
		if err := proto.Unmarshal(item, m); err != nil {
			return fmt.Errorf("%w: raft message: %w", ErrCorruptBatch, err)
		}
		out.Raft = append(out.Raft, m)
	case itemForward:
		if len(item) < 8 {
			return fmt.Errorf("%w: short forward", ErrCorruptBatch)
		}
		f := Forward{Term: binary.LittleEndian.Uint64(item)}
		oneGroup := true
		// Copy the commands: they outlive this call, and the transport reuses the buffer for the next frame.
		own := append([]byte{byte(EntryCommands)}, item[8:]...)
		if err := ReadCommands(own, func(id RequestID, cmd []byte) {
			if len(f.Cmds) == 0 {
				f.First = id
			}
			oneGroup = oneGroup && id == RequestID{f.First.Origin, f.First.Seq + uint64(len(f.Cmds))}
			f.Cmds = append(f.Cmds, cmd)
		}); err != nil {
			return fmt.Errorf("%w: forward: %w", ErrCorruptBatch, err)
		}
		// Require consecutive request IDs. A Forward stores only the first ID and derives the others from it, so a gap
		// would send results to the wrong callers.
		if len(f.Cmds) == 0 || !oneGroup {
			return fmt.Errorf("%w: forwarded commands must have consecutive numbers", ErrCorruptBatch)
		}
		out.Forwards = append(out.Forwards, f)
	case itemReject:
		if len(item) != 25 {
			return fmt.Errorf("%w: a rejection of commands has the invalid length %d", ErrCorruptBatch, len(item))
		}
		r := ForwardReject{Count: binary.LittleEndian.Uint64(item[16:]), Overloaded: item[24] == 1}
		r.First.Origin = cluster.NodeID(binary.LittleEndian.Uint64(item))
		r.First.Seq = binary.LittleEndian.Uint64(item[8:])
		if r.Count == 0 || r.Count > MaxFrame {
			return fmt.Errorf("%w: invalid count %d of rejected commands", ErrCorruptBatch, r.Count)
		}
		out.Rejects = append(out.Rejects, r)
	case itemStall:
		if len(item) != 16 {
			return fmt.Errorf("%w: the report of a stalled disk has the invalid length %d", ErrCorruptBatch, len(item))
		}
		out.Stall = &Stall{Log: binary.LittleEndian.Uint64(item), Apply: binary.LittleEndian.Uint64(item[8:])}
	default:
		return fmt.Errorf("%w: unknown item %d", ErrCorruptBatch, tag)
	}
	return nil
}
