// Package etcdsnap reads and writes the database in a snapshot file of etcd's format.
//
// It is a bbolt database with these buckets; see server/storage/schema in etcd:
//
//	key        revision, with a 't' for a delete → mvccpb.KeyValue
//	meta       compacted revision, storage version
//	lease      lease ID → leasepb.Lease
//	alarm      etcdserverpb.AlarmMember → nothing
//	auth       whether authentication is enabled, and its revision
//	authUsers  name → authpb.User
//	authRoles  name → authpb.Role
//
// The remaining time of leases is written to a bucket that etcd ignores. etcd's own field
// for it is unsafe: unless lease checkpoints are enabled, etcd never resets the field, and
// each renewal then extends the lease by that time instead of its TTL.
// The quotas of prefixes and the [Note] are in two more such buckets.
//
// The buckets about members are written empty and are not read, because a restored
// cluster has its own members.
//
// Memory use does not depend on the number of keys. Leases, users and roles are held
// in memory, as in a running server.
package etcdsnap

import (
	"cmp"
	"encoding/binary"
	"math"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// State is everything in a snapshot except the keys.
type State struct {
	Revision  int64 // at least 1
	Compacted int64 // -1: there was no compaction
	Leases    []Lease
	Alarms    []*pb.AlarmMember
	Auth      Auth
	Quotas    []Quota
	Note      Note // only snapshot files have one
}

// MigrationAlarm is the made-up member ID ("muster" in ASCII) under which a migration
// raises the CORRUPT alarm to stop writes to the old cluster. The alarm does not indicate
// real corruption, so it is skipped when snapshots are read or written.
const MigrationAlarm = 0x6d7573746572

// MaxLeaseTTL is the maximum time to live of a lease in seconds, as in etcd.
const MaxLeaseTTL = 9_000_000_000

// Lease is a lease as a store or a snapshot holds it. It does not include the time of expiry, because clocks differ
// between members: the leader measures the time and expires a lease with a command.
type Lease struct {
	ID  int64 `json:"id"`
	TTL int64 `json:"ttl"` // time to live in seconds, as granted

	// Remaining is the number of seconds that were left when the leader last recorded them. It is 0 if they were not
	// recorded since the last renewal, and the lease then has its whole TTL.
	Remaining int64 `json:"remaining,omitempty"`
}

// Auth holds all users and roles.
type Auth struct {
	Enabled  bool           `json:"enabled"`
	Revision uint64         `json:"revision"`
	Users    []*authpb.User `json:"users"`
	Roles    []*authpb.Role `json:"roles"`
}

// Change is a put or a delete of one key. As in a watch event, a delete has only Key
// and ModRevision.
type Change struct {
	*mvccpb.KeyValue
	Sub uint32 // number of the change within its revision, from 0
}

// Deleted reports whether the change is a delete.
func (c Change) Deleted() bool { return c.Version == 0 }

// Valid reports whether the change is well-formed, so that a store could have made it.
func (c Change) Valid() bool {
	if len(c.Key) == 0 || c.ModRevision < 2 {
		return false
	}
	if c.Deleted() {
		return len(c.Value) == 0 && c.Lease == 0
	}
	return c.Version > 0 && c.CreateRevision > 0 && c.CreateRevision <= c.ModRevision
}

// Position returns the revision and sub-revision of the change.
func (c Change) Position() Position { return Position{c.ModRevision, c.Sub} }

// Position identifies a change of a key by its revision and sub-revision. The zero Position is before all changes.
type Position struct {
	Revision int64  `json:"revision"`
	Sub      uint32 `json:"sub"`
}

// Less reports whether p is before q.
func (p Position) Less(q Position) bool {
	return cmp.Or(cmp.Compare(p.Revision, q.Revision), cmp.Compare(p.Sub, q.Sub)) < 0
}

// Next returns the position of a change that follows p and has the given revision.
func (p Position) Next(revision int64) Position {
	if revision == p.Revision {
		return Position{revision, p.Sub + 1}
	}
	return Position{Revision: revision}
}

// These are the names of etcd's bbolt buckets, and of keys in them.
const (
	keyBucket   = "key"
	metaBucket  = "meta"
	leaseBucket = "lease"
	alarmBucket = "alarm"
	authBucket  = "auth"
	userBucket  = "authUsers"
	roleBucket  = "authRoles"

	remainingBucket = "musterLeaseRemaining" // lease ID → seconds (8, BE)
	quotaBucket     = "musterQuotas"         // prefix → limits of keys and of bytes (8, BE); absent without quotas
	noteBucket      = "musterNote"           // noteKey → Note as JSON; absent if the note is empty

	scheduledCompactionKey = "scheduledCompactRev"
	finishedCompactionKey  = "finishedCompactRev"
	storageVersionKey      = "storageVersion"
	appliedIndexKey        = "consistent_index" // only etcd and etcdutl write it
	authEnabledKey         = "authEnabled"
	authRevisionKey        = "authRevision"
	noteKey                = "note"
)

const (
	positionLen = 8 + 1 + 8
	deleteMark  = 't'
)

// append appends p to dst, encoded as a key of etcd's bbolt bucket "key".
func (p Position) append(dst []byte) []byte {
	dst = append(binary.BigEndian.AppendUint64(dst, uint64(p.Revision)), '_')
	return binary.BigEndian.AppendUint64(dst, uint64(p.Sub))
}

// parsePosition decodes a key of the bucket "key".
func parsePosition(b []byte) (p Position, deleted, ok bool) {
	deleted = len(b) == positionLen+1 && b[positionLen] == deleteMark
	if len(b) != positionLen && !deleted || b[8] != '_' {
		return p, false, false
	}
	revision, sub := binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[9:])
	return Position{int64(revision), uint32(sub)}, deleted, revision < math.MaxInt64 && sub < math.MaxUint32
}
