package mvcc

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// This file defines the record in which a store keeps the quota of a prefix.
//
// Counting the keys of a new quota can take seconds, so the applier doesn't do it. It starts the usage at zero, and
// adds the effect of each later write. The leader meanwhile scans the prefix at any later revision. The scan's result
// minus the usage at that revision is what the prefix held when the quota was set, and a second command adds it.
//
// Until that command is applied, the usage is too low, and may be negative. So the store may accept a write that
// exceeds the quota, but never refuses a write that fits.

// QuotaAmount is a number of keys, and the total length of these keys and their values. It may also be the difference
// between two amounts.
type QuotaAmount struct{ Keys, Bytes int64 }

// AmountOfKey returns how much of a quota one key uses, given the length of its value.
func AmountOfKey(key []byte, valueLen int) QuotaAmount {
	return QuotaAmount{1, int64(len(key) + valueLen)}
}

// Plus returns a + b.
func (a QuotaAmount) Plus(b QuotaAmount) QuotaAmount {
	return QuotaAmount{a.Keys + b.Keys, a.Bytes + b.Bytes}
}

// Minus returns a - b.
func (a QuotaAmount) Minus(b QuotaAmount) QuotaAmount {
	return QuotaAmount{a.Keys - b.Keys, a.Bytes - b.Bytes}
}

// QuotaRecord is a quota and its usage.
type QuotaRecord struct {
	etcdsnap.Quota
	Used QuotaAmount
	// Uncounted is nonzero until the keys that predate the quota have been added to Used. It holds the revision at
	// which the quota was set.
	Uncounted int64
}

// Covers reports whether key has the quota's prefix.
func (r *QuotaRecord) Covers(key []byte) bool {
	return len(key) >= len(r.Prefix) && string(key[:len(r.Prefix)]) == r.Prefix
}

// Exceeded returns the limit that the given growth would exceed, and its unit. It returns 0 if the growth is allowed.
// Only increases are refused, even if usage is already over the limit.
func (r *QuotaRecord) Exceeded(growth QuotaAmount) (limit int64, unit string) {
	switch after := r.Used.Plus(growth); {
	case growth.Keys > 0 && r.MaxKeys > 0 && after.Keys > r.MaxKeys:
		return r.MaxKeys, "keys"
	case growth.Bytes > 0 && r.MaxBytes > 0 && after.Bytes > r.MaxBytes:
		return r.MaxBytes, "bytes"
	}
	return 0, ""
}

// numbers returns the numeric fields in the order of their encoding.
func (r *QuotaRecord) numbers() [5]*int64 {
	return [...]*int64{&r.MaxKeys, &r.MaxBytes, &r.Used.Keys, &r.Used.Bytes, &r.Uncounted}
}

// Append appends the encoding of r to b: the numeric fields as varints, followed by the key prefix. Stored quotas and
// quota commands share this encoding.
func (r *QuotaRecord) Append(b []byte) []byte {
	b = slices.Grow(b, len(r.numbers())*binary.MaxVarintLen64+len(r.Prefix))
	for _, number := range r.numbers() {
		b = binary.AppendVarint(b, *number)
	}
	return append(b, r.Prefix...)
}

// DecodeQuota reverses [QuotaRecord.Append]. ok is false if b is not a valid record.
func DecodeQuota(b []byte) (r QuotaRecord, ok bool) {
	for _, number := range r.numbers() {
		var n int
		if *number, n = binary.Varint(b); n <= 0 {
			return QuotaRecord{}, false
		}
		b = b[n:]
	}
	r.Prefix = string(b)
	return r, r.Valid()
}

// Quotas holds quotas and their usage, sorted by prefix.
type Quotas []QuotaRecord

// Find returns the index of the quota for prefix, or the index at which to insert it, and whether it was found.
func (l Quotas) Find(prefix string) (i int, found bool) {
	return slices.BinarySearchFunc(l, prefix, func(r QuotaRecord, prefix string) int { return strings.Compare(r.Prefix, prefix) })
}

// Covers reports whether any quota covers key.
func (l Quotas) Covers(key []byte) bool {
	for i := range l {
		if l[i].Covers(key) {
			return true
		}
	}
	return false
}

// FirstUncounted returns the first quota whose pre-existing keys have not been counted yet, or nil.
func (l Quotas) FirstUncounted() *QuotaRecord {
	for i := range l {
		if l[i].Uncounted != 0 {
			return &l[i]
		}
	}
	return nil
}
