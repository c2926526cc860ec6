package wire

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/musterhq/muster/cluster"
)

// RequestID identifies a proposal: the member that received it from a client, and a number
// that this member never uses again, not even after a restart.
type RequestID struct {
	Origin cluster.NodeID
	Seq    uint64
}

// EntryKind is the first byte of the data of a Raft entry. Raft itself appends an entry
// without data at the start of each term.
type EntryKind byte

const (
	EntryCommands EntryKind = 1 // groups of commands, see AppendGroup
	EntryUpdate   EntryKind = 2 // a Change in JSON that does not change the configuration of Raft
)

// ErrCorruptEntry is returned if the data of a Raft entry can't be decoded.
var ErrCorruptEntry = errors.New("corrupt entry")

// A commands entry is EntryCommands followed by groups:
//
//	origin uint64 LE | first seq uint64 LE | count uvarint | count × (length uvarint | bytes)
//
// The commands of a group have consecutive request numbers.

// HashPoint is the data of a Raft entry that makes all members hash their state machines. It is encoded as an empty
// list of commands.
const HashPoint = string(rune(EntryCommands))

// HasCommands reports whether the data of a normal entry contains commands.
func HasCommands(data []byte) bool { return len(data) > 1 && EntryKind(data[0]) == EntryCommands }

// CommandOverhead is the maximum number of bytes that [AppendGroup] adds when it encodes a single command.
const CommandOverhead = 16 + 2*binary.MaxVarintLen32

// AppendGroupHead appends the header of a group: commands from one member with consecutive
// request IDs. The data must begin with EntryCommands. The caller then calls
// [AppendCommand] once per command; count must be at least 1.
func AppendGroupHead(data []byte, first RequestID, count int) []byte {
	data = binary.LittleEndian.AppendUint64(data, uint64(first.Origin))
	data = binary.LittleEndian.AppendUint64(data, first.Seq)
	return binary.AppendUvarint(data, uint64(count))
}

// AppendCommand appends a command to the group that [AppendGroupHead] began.
func AppendCommand(data, cmd []byte) []byte {
	data = binary.AppendUvarint(data, uint64(len(cmd)))
	return append(data, cmd...)
}

// AppendGroup appends commands with consecutive request IDs to the data of a Raft entry. It
// combines [AppendGroupHead] and [AppendCommand].
func AppendGroup(data []byte, first RequestID, cmds [][]byte) []byte {
	data = AppendGroupHead(data, first, len(cmds))
	for _, c := range cmds {
		data = AppendCommand(data, c)
	}
	return data
}

// ReadCommands calls f for each command of an entry in order. cmd is a part of data.
func ReadCommands(data []byte, f func(id RequestID, cmd []byte)) error {
	if len(data) == 0 || EntryKind(data[0]) != EntryCommands {
		return fmt.Errorf("%w: not a commands entry", ErrCorruptEntry)
	}
	data = data[1:]
	for len(data) > 0 {
		if len(data) < 17 {
			return fmt.Errorf("%w: short group", ErrCorruptEntry)
		}
		id := RequestID{cluster.NodeID(binary.LittleEndian.Uint64(data)), binary.LittleEndian.Uint64(data[8:])}
		data = data[16:]
		count, n := binary.Uvarint(data)
		if n <= 0 || count == 0 || count > uint64(len(data)) {
			return fmt.Errorf("%w: bad group count", ErrCorruptEntry)
		}
		data = data[n:]
		for range count {
			size, n := binary.Uvarint(data)
			if n <= 0 || size > uint64(len(data)-n) {
				return fmt.Errorf("%w: bad command length", ErrCorruptEntry)
			}
			f(id, data[n:n+int(size):n+int(size)])
			data = data[n+int(size):]
			id.Seq++
		}
	}
	return nil
}

// EncodeUpdate returns the data of an entry of the kind EntryUpdate.
func EncodeUpdate(c Change) []byte {
	b, err := json.Marshal(c)
	if err != nil {
		panic(fmt.Sprintf("wire: encode change: %v", err)) // never fails for these types
	}
	return append([]byte{byte(EntryUpdate)}, b...)
}

// EncodeChange encodes c for the Context field of a raftpb.ConfChangeV2.
func EncodeChange(c Change) []byte { return EncodeUpdate(c)[1:] }

// DecodeChange decodes the result of [EncodeChange].
func DecodeChange(b []byte) (Change, error) {
	var c Change
	if err := json.Unmarshal(b, &c); err != nil {
		return Change{}, fmt.Errorf("%w: change: %w", ErrCorruptEntry, err)
	}
	return c, nil
}

// DecodeUpdate decodes the result of [EncodeUpdate].
func DecodeUpdate(data []byte) (Change, error) {
	if len(data) == 0 || EntryKind(data[0]) != EntryUpdate {
		return Change{}, fmt.Errorf("%w: not an update entry", ErrCorruptEntry)
	}
	return DecodeChange(data[1:])
}
