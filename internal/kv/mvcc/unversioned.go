package mvcc

import (
	"encoding/binary"
	"fmt"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// MetaKey returns the key of a record about the store itself.
func MetaKey(name string) []byte { return append([]byte{metaSpace}, name...) }

// AlarmsKey returns the key of the raised alarms.
func AlarmsKey() []byte { return MetaKey("alarms") }

// LeaseKey returns the key of a lease.
func LeaseKey(id int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{leaseSpace}, uint64(id))
}

// EncodeLease returns the stored value of a lease: its TTL and its remaining time, as uvarints.
func EncodeLease(l etcdsnap.Lease) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(nil, uint64(l.TTL)), uint64(l.Remaining))
}

// LeaseBounds returns the bounds of the keys of all leases.
func LeaseBounds() (lower, upper []byte) { return []byte{leaseSpace}, []byte{leaseSpace + 1} }

// DecodeLease reverses [LeaseKey] and [EncodeLease].
func DecodeLease(key, stored []byte) (etcdsnap.Lease, error) {
	ttl, n := binary.Uvarint(stored)
	remaining, m := binary.Uvarint(stored[max(n, 0):])
	if len(key) != 1+8 || key[0] != leaseSpace || n <= 0 || m <= 0 || n+m != len(stored) {
		return etcdsnap.Lease{}, fmt.Errorf("damaged store: invalid lease %x under key %x", stored, key)
	}
	return etcdsnap.Lease{ID: int64(binary.BigEndian.Uint64(key[1:])), TTL: int64(ttl), Remaining: int64(remaining)}, nil
}

// AppendAttachment appends the key of the record that attaches a user key to a
// lease.
func AppendAttachment(dst []byte, lease int64, user []byte) []byte {
	dst = append(dst, attachSpace)
	dst = binary.BigEndian.AppendUint64(dst, uint64(lease))
	return append(dst, user...)
}

// AttachmentBounds returns the Pebble key bounds of the records that attach user keys to
// the given lease.
func AttachmentBounds(lease int64) (lower, upper []byte) {
	lower = AppendAttachment(nil, lease, nil)
	if lease == -1 { // the highest ID as an unsigned number
		return lower, []byte{attachSpace + 1}
	}
	return lower, AppendAttachment(nil, lease+1, nil)
}

// AllAttachmentBounds is like [AttachmentBounds] for all leases.
func AllAttachmentBounds() (lower, upper []byte) { return []byte{attachSpace}, []byte{attachSpace + 1} }

// AttachedKey extracts the user key from a Pebble key made by [AppendAttachment]. The
// result aliases key.
func AttachedKey(key []byte) (user []byte, err error) {
	if len(key) < 1+8 || key[0] != attachSpace {
		return nil, fmt.Errorf("damaged store: %x does not attach a key to a lease", key)
	}
	return key[1+8:], nil
}

// AuthKey returns the key of a record about users and roles: kind is the type of
// the record, name the user or role.
func AuthKey(kind byte, name string) []byte {
	return append([]byte{authSpace, kind}, name...)
}

// SplitAuthKey reverses [AuthKey].
func SplitAuthKey(key []byte) (kind byte, name string) { return key[1], string(key[2:]) }

// AuthBounds returns the Pebble key bounds of the auth records of one kind, such as users
// or roles.
func AuthBounds(kind byte) (lower, upper []byte) {
	return []byte{authSpace, kind}, []byte{authSpace, kind + 1}
}

// QuotaKey returns the key of the quota of a prefix.
func QuotaKey(prefix string) []byte { return append([]byte{quotaSpace}, prefix...) }

// QuotaBounds returns the Pebble key range that holds all quotas.
func QuotaBounds() (lower, upper []byte) { return []byte{quotaSpace}, []byte{quotaSpace + 1} }

// UnversionedSpaces returns the sorted one-byte Pebble key prefixes of the replicated data that has no revisions.
func UnversionedSpaces() []byte {
	return []byte{attachSpace, leaseSpace, metaSpace, quotaSpace, authSpace}
}

// AuthSpace returns the one-byte key prefix of user and role records.
func AuthSpace() []byte { return []byte{authSpace} }

// ComparedSpaces returns the first bytes of the Pebble keys of leases, quotas, users and roles. Members compare hashes
// of these records to detect divergence.
func ComparedSpaces() []byte { return []byte{leaseSpace, quotaSpace, authSpace} }

// AppendJournalKey appends the Pebble key of the backup journal record whose last entry has sequence number seq.
func AppendJournalKey(dst []byte, seq uint64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, journalSpace), seq)
}

// JournalBounds returns the Pebble key range of the backup journal. The journal's contents differ between members, so
// [UnversionedSpaces] excludes it.
func JournalBounds() (lower, upper []byte) { return []byte{journalSpace}, []byte{journalSpace + 1} }
