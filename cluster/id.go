package cluster

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
)

// NodeID is the Raft ID of a member. It is derived from the random ID of the node's data
// directory (see [Incarnation]), so it is not reused after the disk is lost. It is never 0.
type NodeID uint64

// String returns the ID as 16 lower-case hex digits, as etcdctl prints it.
func (id NodeID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ParseNodeID parses the output of [NodeID.String]. Leading zeros may be
// omitted.
func ParseNodeID(s string) (NodeID, error) {
	u, err := strconv.ParseUint(s, 16, 64)
	if err != nil || u == 0 {
		return 0, fmt.Errorf("%q is not a member ID: want 1 to 16 hex digits, not all zero", s)
	}
	return NodeID(u), nil
}

// MarshalText encodes the ID like [NodeID.String], so that JSON decoders
// without 64-bit integers keep all digits. The zero ID is encoded as empty
// text.
func (id NodeID) MarshalText() ([]byte, error) {
	if id == 0 {
		return nil, nil
	}
	return []byte(id.String()), nil
}

// UnmarshalText is the inverse of [NodeID.MarshalText].
func (id *NodeID) UnmarshalText(b []byte) error {
	if len(b) == 0 {
		*id = 0
		return nil
	}
	v, err := ParseNodeID(string(b))
	if err != nil {
		return err
	}
	*id = v
	return nil
}

// Incarnation is the random 128-bit identity of one data directory. It is drawn
// once, saved before the node sends its first message, and lost with the disk.
type Incarnation [16]byte

// IsZero reports whether the incarnation is not set.
func (i Incarnation) IsZero() bool { return i == Incarnation{} }

// String returns the incarnation as 32 hex digits.
func (i Incarnation) String() string { return hex.EncodeToString(i[:]) }

// MarshalText encodes the incarnation as hex, and the zero value as empty text.
func (i Incarnation) MarshalText() ([]byte, error) { return marshalHex(i[:], i.IsZero()) }

// UnmarshalText is the inverse of [Incarnation.MarshalText].
func (i *Incarnation) UnmarshalText(b []byte) error { return unmarshalHex(i[:], b, "incarnation") }

// Compare returns -1, 0 or 1, comparing the incarnations byte by byte.
func (i Incarnation) Compare(o Incarnation) int { return bytes.Compare(i[:], o[:]) }

// NodeID derives a Raft ID from the first eight bytes of i, read as big-endian. If Raft reserves that value (0 or one
// of the two highest), NodeID falls back to the last eight bytes, and then to 1.
func (i Incarnation) NodeID() NodeID {
	for _, part := range [][]byte{i[:8], i[8:]} {
		if v := binary.BigEndian.Uint64(part); v != 0 && v < math.MaxUint64-1 {
			return NodeID(v)
		}
	}
	return 1
}

// ClusterID identifies a cluster. It is the first 128 bits of the SHA-256 of the genesis
// record, which lists the cluster's first members. The ID is unique because the record
// contains those members' random identities and a nonce.
type ClusterID [16]byte

// IsZero reports whether the ID is not set, which means that the node is not in
// a cluster yet.
func (c ClusterID) IsZero() bool { return c == ClusterID{} }

// String returns the ID as 32 hex digits.
func (c ClusterID) String() string { return hex.EncodeToString(c[:]) }

// Uint64 returns the short form of the ID, as used in the response headers of
// the etcd API.
func (c ClusterID) Uint64() uint64 { return binary.BigEndian.Uint64(c[:8]) }

// MarshalText encodes the ID as hex, and the zero value as empty text.
func (c ClusterID) MarshalText() ([]byte, error) { return marshalHex(c[:], c.IsZero()) }

// UnmarshalText is the inverse of [ClusterID.MarshalText].
func (c *ClusterID) UnmarshalText(b []byte) error { return unmarshalHex(c[:], b, "cluster ID") }

func marshalHex(b []byte, zero bool) ([]byte, error) {
	if zero {
		return nil, nil
	}
	return []byte(hex.EncodeToString(b)), nil
}

func unmarshalHex(dst, src []byte, what string) error {
	if len(src) == 0 {
		clear(dst)
		return nil
	}
	if hex.DecodedLen(len(src)) != len(dst) {
		return fmt.Errorf("%s: want %d hex digits, got %d", what, 2*len(dst), len(src))
	}
	if _, err := hex.Decode(dst, src); err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}
