package kv

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/kv/mvcc"
	"github.com/musterhq/muster/statemachine"
)

// A command is an op byte, followed by the request of etcd's API. Some ops have a header
// in between:
//
//	+----+---------------------------+------------------------------------+
//	| op | header, see EncodeAs etc. | etcdserverpb.…Request, as protobuf |
//	+----+---------------------------+------------------------------------+
//
// The op bytes are stored in the Raft log and sent to other members: never change
// one.
const (
	opPut             = 1
	opDeleteRange     = 2
	opTxn             = 3
	opCompaction      = 4
	opLeaseGrant      = 5
	opLeaseRevoke     = 6 // header: the term of the leader (8, BE), or 0 if a client sent the request
	opLeaseCheckpoint = 7 // header: the term of the leader and the number of the checkpoint (8, BE)
	opAlarm           = 8
	opAuth            = 9  // header: the index of the request's type in authRequestTypes (1)
	opAs              = 10 // see EncodeAs
	opMigration       = 11 // followed by a migrationstate.Step instead of a request
	opJournal         = 12 // followed by a journal.Command, as JSON
	opStamp           = 13 // header: Unix time in nanoseconds (8, BE); followed by another command
	opQuota           = 14 // followed by a mvcc.QuotaRecord with the new limits
	opQuotaCount      = 15 // followed by a mvcc.QuotaRecord; see addQuotaCount
	opBump            = 16 // header: the number to add to the revision (8, BE); no request
	opCompressed      = 17 // see compress.go
	opJump            = 18 // header: the new revision (8, BE); no request
)

// requestTypes lists the type of request for each op.
var requestTypes = [...]protoreflect.MessageType{
	opPut:             typeOf(&pb.PutRequest{}),
	opDeleteRange:     typeOf(&pb.DeleteRangeRequest{}),
	opTxn:             typeOf(&pb.TxnRequest{}),
	opCompaction:      typeOf(&pb.CompactionRequest{}),
	opLeaseGrant:      typeOf(&pb.LeaseGrantRequest{}),
	opLeaseRevoke:     typeOf(&pb.LeaseRevokeRequest{}),
	opLeaseCheckpoint: typeOf(&pb.LeaseCheckpointRequest{}),
	opAlarm:           typeOf(&pb.AlarmRequest{}),
}

// authRequestTypes lists the types of requests that change users or roles. The indexes are
// stored in the log and sent to other members: never change one.
var authRequestTypes = [...]protoreflect.MessageType{
	1:  typeOf(&pb.AuthEnableRequest{}),
	2:  typeOf(&pb.AuthDisableRequest{}),
	3:  typeOf(&pb.InternalAuthenticateRequest{}),
	4:  typeOf(&pb.AuthUserAddRequest{}),
	5:  typeOf(&pb.AuthUserDeleteRequest{}),
	6:  typeOf(&pb.AuthUserChangePasswordRequest{}),
	7:  typeOf(&pb.AuthUserGrantRoleRequest{}),
	8:  typeOf(&pb.AuthUserRevokeRoleRequest{}),
	9:  typeOf(&pb.AuthRoleAddRequest{}),
	10: typeOf(&pb.AuthRoleDeleteRequest{}),
	11: typeOf(&pb.AuthRoleGrantPermissionRequest{}),
	12: typeOf(&pb.AuthRoleRevokePermissionRequest{}),
}

func typeOf(m proto.Message) protoreflect.MessageType { return m.ProtoReflect().Type() }

// Reply is the result of a command. Exactly one field is set. The response header has only the revision; the server
// adds the cluster ID, member ID and term. If no caller is waiting for a command, its result is nil instead.
type Reply struct {
	Response proto.Message // *PutResponse, *DeleteRangeResponse, *TxnResponse, …; owned by the caller
	Err      error         // why the command was refused; it changed nothing on any member, except for [ErrResponseDropped]
}

// Encode encodes a client's request as a command. It accepts these requests:
//
//   - A put, a delete or a transaction. The request must have passed [Check].
//   - A compaction, the revocation of a lease, or a request that raises, clears or lists alarms.
//   - The grant of a lease. The caller must choose a random ID and raise the TTL to the cluster's minimum, because
//     applying a command must not depend on chance or on clocks.
//   - A request that changes users or roles, enables or disables authentication, or issues a login token
//     (InternalAuthenticateRequest). Passwords must be hashed: HashedPassword is the base64 encoding of the hash, and
//     Password is empty.
func Encode(r proto.Message) ([]byte, error) {
	op := slices.Index(requestTypes[:], typeOf(r))
	if op == opLeaseRevoke {
		return appendCommand(nil, r, opLeaseRevoke, 0)
	}
	if op >= 0 && op != opLeaseCheckpoint {
		return appendCommand(nil, r, byte(op))
	}
	if kind := slices.Index(authRequestTypes[:], typeOf(r)); kind >= 0 {
		return appendCommand([]byte{opAuth}, r, byte(kind))
	}
	return nil, fmt.Errorf("kv: can't encode a request of type %T", r)
}

// EncodeBump encodes a command that raises the revision by the given amount and marks all history as compacted, like
// the option in [FoundingOptions]. The command bypasses permissions and alarms, so use it only for
// muster.RecoverOptions.Command. [JumpRevision] helps to choose the amount. EncodeBump returns nil if by is 0.
func EncodeBump(by int64) ([]byte, error) {
	if by < 0 || by > maxBumpedRevision/2 {
		return nil, fmt.Errorf("can't bump the revision by %d: want a number from 0 to %d", by, maxBumpedRevision/2)
	}
	if by == 0 {
		return nil, nil
	}
	return binary.BigEndian.AppendUint64([]byte{opBump}, uint64(by)), nil
}

// EncodeLeaseExpiry encodes a command that revokes an expired lease. term is the Raft
// term of the proposing leader. The command is refused with [ErrLeaseTerm] unless the
// last applied lease checkpoint has the same term; see [EncodeLeaseCheckpoint].
func EncodeLeaseExpiry(term uint64, id int64) ([]byte, error) {
	return appendCommand(nil, &pb.LeaseRevokeRequest{ID: id}, opLeaseRevoke, term)
}

// EncodeLeaseCheckpoint encodes a command that records the remaining TTLs of leases, in seconds; 0 means the full TTL.
// Unknown leases are skipped. term is the proposing leader's term. A leader takes over the leases with its first
// checkpoint, which may be empty: from then on, lease commands from earlier terms are refused with [ErrLeaseTerm].
//
// seq is the checkpoint's sequence number under this leader, starting at 1. A checkpoint that arrives after a
// higher-numbered one is also refused, because it could undo a renewal.
func EncodeLeaseCheckpoint(term, seq uint64, r *pb.LeaseCheckpointRequest) ([]byte, error) {
	return appendCommand(nil, r, opLeaseCheckpoint, term, seq)
}

func appendCommand(dst []byte, r proto.Message, op byte, header ...uint64) ([]byte, error) {
	size := proto.Size(r)
	dst = append(slices.Grow(dst, 1+8*len(header)+size), op)
	for _, n := range header {
		dst = binary.BigEndian.AppendUint64(dst, n)
	}
	out, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(dst, r)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", r, err)
	}
	return out, nil
}

// EncodeAs adds the caller to an encoded command. The command is executed only if
// the caller has permission at the time when it is applied. While authentication is
// enabled, commands without a caller are refused, with two exceptions: commands of
// the leader that expire leases or record their remaining time, and commands whose
// permission the proposing member must check, which are compactions, alarms, quotas and
// lease grants.
//
//	+----+-------------------+------+-------------------+---------+
//	| op | length (uvarint)  | name | revision (uvarint)| command |
//	+----+-------------------+------+-------------------+---------+
func EncodeAs(c Caller, command []byte) []byte {
	out := make([]byte, 0, 1+2*binary.MaxVarintLen64+len(c.Name)+len(command))
	out = append(out, opAs)
	out = binary.AppendUvarint(out, uint64(len(c.Name)))
	out = append(out, c.Name...)
	out = binary.AppendUvarint(out, c.Revision)
	return append(out, command...)
}

// splitCaller reverses EncodeAs. If the command names no caller, c is zero and inner is
// the whole command. ok is false if the encoding is malformed.
func splitCaller(command []byte) (c Caller, inner []byte, ok bool) {
	if len(command) == 0 || command[0] != opAs {
		return Caller{}, command, true
	}
	b := command[1:]
	size, n := binary.Uvarint(b)
	if n <= 0 || size > uint64(len(b)-n) {
		return Caller{}, nil, false
	}
	name := b[n : n+int(size)]
	b = b[n+int(size):]
	revision, n := binary.Uvarint(b)
	if n <= 0 || len(b) == n || b[n] == opAs {
		return Caller{}, nil, false
	}
	return Caller{Name: string(name), Revision: revision}, b[n:], true
}

// command is a decoded command.
type command struct {
	stamp     int64 // 0: none
	caller    Caller
	op        byte
	step      *migrationstate.Step // the request, if op is opMigration
	journal   *journal.Command     // the request, if op is opJournal
	quota     *mvcc.QuotaRecord    // the request, if op is opQuota or opQuotaCount
	revisions int64                // the header, if op is opBump or opJump
	request   proto.Message        // the request, for all other ops
	term, seq uint64               // of the leader that sent a lease command; 0: a client sent it

	initialRetention bool // the command is initialRetentionCommand
}

// decodeCommand decodes the command of a log entry. It returns [ErrBadCommand] if the
// command is damaged, and another error if a newer version has written it. alloc provides the
// memory in which a command is decompressed.
func decodeCommand(e statemachine.Entry, alloc func(n int) []byte) (c command, err error) {
	stamp, b := splitStamp(e.Command)
	caller, b, ok := splitCaller(b)
	if !ok || len(b) == 0 || b[0] == opStamp {
		return c, ErrBadCommand
	}
	if b[0] == opCompressed {
		if b, ok = decompress(b, alloc); !ok {
			return c, ErrBadCommand
		}
	}
	c.initialRetention = string(b) == initialRetentionCommand
	c.stamp, c.caller, c.op, b = stamp, caller, b[0], b[1:]
	if c.initialRetention {
		return c, nil
	}
	if c.op == opBump || c.op == opJump {
		if len(b) != 8 {
			return c, ErrBadCommand
		}
		c.revisions = int64(binary.BigEndian.Uint64(b))
		return c, nil
	}
	if c.op == opMigration {
		if c.step, err = migrationstate.Decode(b); err != nil {
			return c, ErrBadCommand
		}
		return c, nil
	}
	if c.op == opJournal {
		if c.journal = new(journal.Command); json.Unmarshal(b, c.journal) != nil {
			return c, ErrBadCommand
		}
		return c, nil
	}
	if c.op == opQuota || c.op == opQuotaCount {
		r, ok := mvcc.DecodeQuota(b)
		if c.quota = &r; !ok {
			return c, ErrBadCommand
		}
		return c, nil
	}
	types, kind := requestTypes[:], c.op
	switch {
	case c.op == opAuth && len(b) > 0:
		types, kind, b = authRequestTypes[:], b[0], b[1:]
	case c.op == opLeaseRevoke && len(b) >= 8:
		c.term, b = binary.BigEndian.Uint64(b), b[8:]
	case c.op == opLeaseCheckpoint && len(b) >= 16:
		c.term, c.seq, b = binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), b[16:]
	case c.op == opAuth || c.op == opLeaseRevoke || c.op == opLeaseCheckpoint:
		return c, ErrBadCommand
	}
	if int(kind) >= len(types) || types[kind] == nil {
		return c, fmt.Errorf("log entry %d contains a command of a kind that this version does not know: "+
			"it was written by a newer version; run that version on this member", e.Index)
	}
	c.request = types[kind].New().Interface()
	if proto.Unmarshal(b, c.request) != nil {
		return c, ErrBadCommand
	}
	return c, nil
}
