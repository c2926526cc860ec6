package etcdsnap

import (
	"encoding/binary"

	bolt "go.etcd.io/bbolt"
)

// MaxQuotaPrefix is the length of the longest prefix that can have a quota.
const MaxQuotaPrefix = 256

// Quota holds the limits for the keys with a prefix. A limit of 0 means no limit. Snapshots and backups don't record
// how much of a quota is used: a restored cluster counts its keys.
type Quota struct {
	Prefix            string
	MaxKeys, MaxBytes int64
}

// Unlimited reports whether q has no limit. Setting such a quota deletes the quota of its prefix.
func (q Quota) Unlimited() bool { return q.MaxKeys == 0 && q.MaxBytes == 0 }

// Valid reports whether the length of the prefix and the limits are in range.
func (q Quota) Valid() bool {
	return q.Prefix != "" && len(q.Prefix) <= MaxQuotaPrefix && q.MaxKeys >= 0 && q.MaxBytes >= 0
}

func (q Quota) encodeLimits() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(q.MaxKeys)), uint64(q.MaxBytes))
}

// readQuotas reads the prefix quotas, unless etcd or etcdutl has written to the file. etcd preserves the quotas' bucket
// but doesn't enforce them, so restoring them could reject writes that etcd has acknowledged.
func (f *File) readQuotas(tx *bolt.Tx) error {
	if !f.ByMuster {
		return nil
	}
	return each(tx, quotaBucket, func(prefix, value []byte) error {
		var limits [2]int64
		_, err := binary.Decode(value, binary.BigEndian, &limits)
		f.Quotas = append(f.Quotas, Quota{Prefix: string(prefix), MaxKeys: limits[0], MaxBytes: limits[1]})
		return err
	})
}
