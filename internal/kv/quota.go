package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv/engine"
	"github.com/musterhq/muster/internal/kv/etcdsnap"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// MaxQuotas is the number of prefixes that can have a quota. Each write compares its key with all of them.
const MaxQuotas = 256

// These errors reject a command of [EncodeQuota].
var (
	ErrTooManyQuotas = status.Errorf(codes.FailedPrecondition, "muster: at most %d prefixes can have a quota", MaxQuotas)
	ErrQuotaNotFound = status.Error(codes.NotFound, "muster: the prefix has no quota")
)

// Quota limits the number and total size of the keys under a prefix. As in [Usage], history doesn't count.
type Quota struct {
	Prefix            string
	MaxKeys, MaxBytes int64 // 0: no limit
	Keys, Bytes       int64 // in use

	// Counting is true while the existing keys under the prefix are still being counted; see [Store.CountQuota]. Until
	// that is done, Keys and Bytes reflect only the growth since the quota was set or restored.
	Counting bool
}

// Quotas returns all quotas, sorted by prefix.
func (s *Store) Quotas() (quotas []Quota) {
	for _, r := range engineOf(s).State().Quotas {
		quotas = append(quotas, Quota{
			Prefix:   r.Prefix,
			MaxKeys:  r.MaxKeys,
			MaxBytes: r.MaxBytes,
			Keys:     max(r.Used.Keys, 0),
			Bytes:    max(r.Used.Bytes, 0),
			Counting: r.Uncounted != 0,
		})
	}
	return quotas
}

// EncodeQuota encodes a command that sets the quota of a prefix, or deletes it if both limits are 0. The proposing
// member must check the caller's permission.
func EncodeQuota(prefix string, maxKeys, maxBytes int64) ([]byte, error) {
	r := mvcc.QuotaRecord{Quota: etcdsnap.Quota{Prefix: prefix, MaxKeys: maxKeys, MaxBytes: maxBytes}}
	switch {
	case maxKeys < 0 || maxBytes < 0:
		return nil, errors.New("a quota's limit can't be negative")
	case !r.Valid():
		return nil, fmt.Errorf("a quota needs a prefix of 1 to %d bytes", etcdsnap.MaxQuotaPrefix)
	}
	return r.Append([]byte{opQuota}), nil
}

// NeedsQuotaCount reports whether the existing keys of a quota still have to be counted with [Store.CountQuota]. It is
// cheap enough to call after each write.
func (s *Store) NeedsQuotaCount() bool { return nextToCount(engineOf(s).State()) != nil }

// nextToCount returns a quota whose keys must be counted, or nil. It returns nil during a migration, because each step
// of the migration would reset the count.
func nextToCount(st *engine.State) *mvcc.QuotaRecord {
	if len(st.Quotas) == 0 || st.Migration.ReadOnly() {
		return nil
	}
	return st.Quotas.FirstUncounted()
}

// CountQuota counts the keys of one new quota, concurrently with Apply. It returns a command that records the result,
// or nil if no quota needs counting. Any member may propose that command, at any later time and more than once. The
// errors are those of [Store.Usage].
func (s *Store) CountQuota(ctx context.Context) (command []byte, err error) {
	h, err := engineOf(s).Acquire()
	if err != nil {
		return nil, err
	}
	defer h.Release()
	st := h.State.Load()
	r := nextToCount(st)
	if r == nil {
		return nil, nil
	}
	u, err := scanUsage(ctx, h.Database, st, []byte(r.Prefix), 0)
	if err != nil {
		return nil, err
	}
	count := *r
	count.Used = mvcc.QuotaAmount{Keys: u.Total.Keys, Bytes: u.Total.Bytes}.Minus(r.Used)
	return count.Append([]byte{opQuotaCount}), nil
}

func readQuotas(db pebble.Reader) (list mvcc.Quotas, err error) {
	lower, upper := mvcc.QuotaBounds()
	err = engine.Scan(db, lower, upper, func(key, value []byte) error {
		r, ok := mvcc.DecodeQuota(value)
		if !ok {
			return fmt.Errorf("damaged store: can't decode the quota record %q", key)
		}
		list = append(list, r)
		return nil
	})
	return list, err
}

// quotas holds the quotas as the applier sees them.
type quotas struct {
	mvcc.Quotas
	published bool                     // readers share the list, so it must be copied before a change
	growth    map[int]mvcc.QuotaAmount // the current command's change of each quota's usage, by index in List
}

// publish returns the list of quotas for other goroutines to read. Later changes are made to a copy.
func (q *quotas) publish() mvcc.Quotas {
	q.published = true
	return q.Quotas
}

// writable returns the list of quotas for modification. If readers share the list, it is copied first.
func (q *quotas) writable() mvcc.Quotas {
	if q.published {
		q.Quotas, q.published = slices.Clone(q.Quotas), false
	}
	return q.Quotas
}

// storeQuota replaces the quota at index i. This can't be rolled back, so the current command must not fail afterwards.
func (a *applier) storeQuota(i int, r mvcc.QuotaRecord) {
	a.quotas.writable()[i] = r
	a.setUnversioned(mvcc.QuotaKey(r.Prefix), r.Append(nil))
}

// setQuota applies a command encoded by [EncodeQuota].
func (a *applier) setQuota(q etcdsnap.Quota) error {
	switch i, found := a.quotas.Find(q.Prefix); {
	case q.Unlimited() && !found:
		return ErrQuotaNotFound
	case q.Unlimited():
		a.quotas.Quotas = slices.Delete(a.quotas.writable(), i, i+1)
		a.deleteUnversioned(mvcc.QuotaKey(q.Prefix))
	case found:
		r := a.quotas.Quotas[i]
		r.Quota = q
		a.storeQuota(i, r)
	case len(a.quotas.Quotas) >= MaxQuotas:
		return ErrTooManyQuotas
	default:
		a.quotas.Quotas = slices.Insert(a.quotas.writable(), i, mvcc.QuotaRecord{})
		a.storeQuota(i, mvcc.QuotaRecord{Quota: q, Uncounted: a.baseRevision})
	}
	a.entry.Quotas = []etcdsnap.Quota{q}
	return nil
}

// addQuotaCount applies a command from [Store.CountQuota], which charges a new quota for the keys that predate it. It
// does nothing if those keys are already counted, or if the quota was set again at a later revision.
func (a *applier) addQuotaCount(count *mvcc.QuotaRecord) {
	i, found := a.quotas.Find(count.Prefix)
	if !found {
		return
	}
	if r := a.quotas.Quotas[i]; r.Uncounted != 0 && r.Uncounted == count.Uncounted {
		a.storeQuota(i, mvcc.QuotaRecord{Quota: r.Quota, Used: r.Used.Plus(count.Used)})
	}
}

// resetQuotaCounts marks all quotas as not counted. A migration calls it, because its writes bypass the quotas.
func (a *applier) resetQuotaCounts() {
	for i, r := range a.quotas.Quotas {
		a.storeQuota(i, mvcc.QuotaRecord{Quota: r.Quota, Uncounted: a.baseRevision})
	}
}
