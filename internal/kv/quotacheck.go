package kv

import (
	"cmp"
	"context"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/internal/kv/mvcc"
)

// A large command spans several Pebble batches, and can't be refused once the first is written. So a command's effect
// on the quotas is computed twice: up front to check the limits, and key by key during execution to update the usage.

// IsQuotaExceeded reports whether a write was refused because of a [Quota]. It also recognizes the error after gRPC
// has carried it to a client.
func IsQuotaExceeded(err error) bool {
	return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
		_, ok := detail.(*errdetails.QuotaFailure)
		return ok
	})
}

// checkGrowth returns an error if the given growth would exceed the prefix quota r. It doesn't use [ErrNoSpace], which
// would tell etcd clients that the whole store is full.
func checkGrowth(r *mvcc.QuotaRecord, growth mvcc.QuotaAmount) error {
	limit, unit := r.Exceeded(growth)
	if limit == 0 {
		return nil
	}
	if limit == 1 {
		unit = strings.TrimSuffix(unit, "s")
	}
	refusal, err := status.Newf(codes.ResourceExhausted,
		"muster: the prefix %q would exceed its quota of %d %s: delete keys there, or raise the quota",
		r.Prefix, limit, unit).WithDetails(&errdetails.QuotaFailure{})
	return cmp.Or(err, refusal.Err())
}

// amountOf returns how much a key's newest version counts against a quota.
func amountOf(key []byte, newest *mvcc.Change) mvcc.QuotaAmount {
	if newest.Deleted() {
		return mvcc.QuotaAmount{}
	}
	return mvcc.AmountOfKey(key, newest.ValueLen())
}

// currentAmount returns how much key currently counts toward a quota.
func (a *applier) currentAmount(key []byte) (mvcc.QuotaAmount, error) {
	newest, _, err := a.latest(key, false)
	return amountOf(key, &newest), err
}

// checkPutQuotas returns an error if a quota forbids a put that is not part of a transaction.
func (a *applier) checkPutQuotas(p *pb.PutRequest) error {
	if p.GetIgnoreValue() || !a.quotas.Covers(p.GetKey()) {
		return nil
	}
	before, err := a.currentAmount(p.GetKey())
	if p.GetIgnoreLease() && before.Keys == 0 {
		return cmp.Or(err, ErrKeyNotFound)
	}
	for i := 0; i < len(a.quotas.Quotas) && err == nil; i++ {
		if r := &a.quotas.Quotas[i]; r.Covers(p.GetKey()) {
			err = checkGrowth(r, mvcc.AmountOfKey(p.GetKey(), len(p.GetValue())).Minus(before))
		}
	}
	return err
}

// putEffect holds the quota usage of a key before and after a transaction that puts the key.
type putEffect struct {
	key           []byte
	before, after mvcc.QuotaAmount
}

// checkTxnQuotas returns an error if a quota forbids the net effect of a transaction's operations.
func (a *applier) checkTxnQuotas(ops []*pb.RequestOp) error {
	if len(a.quotas.Quotas) == 0 {
		return nil
	}
	puts, err := a.putEffects(ops)
	if err != nil || len(puts) == 0 {
		return err
	}
	for i := range a.quotas.Quotas {
		r := &a.quotas.Quotas[i]
		var growth mvcc.QuotaAmount
		for _, p := range puts {
			if r.Covers(p.key) {
				growth = growth.Plus(p.after).Minus(p.before)
			}
		}
		if limit, _ := r.Exceeded(growth); limit == 0 {
			continue
		}
		if err := a.checkGrowthAfterDeletes(r, growth, ops, puts); err != nil {
			return err
		}
	}
	return nil
}

// putEffects returns the net effect of ops on each quota-covered key that they put, sorted by key.
func (a *applier) putEffects(ops []*pb.RequestOp) (puts []putEffect, err error) {
	counts := func(p *pb.PutRequest) bool { return p != nil && !p.GetIgnoreValue() && a.quotas.Covers(p.GetKey()) }
	for _, op := range ops {
		if p := op.GetRequestPut(); counts(p) {
			puts = append(puts, putEffect{key: p.GetKey()})
		}
	}
	slices.SortFunc(puts, func(p, q putEffect) int { return slices.Compare(p.key, q.key) })
	puts = slices.CompactFunc(puts, func(p, q putEffect) bool { return slices.Equal(p.key, q.key) })
	for i := range puts {
		if puts[i].before, err = a.currentAmount(puts[i].key); err != nil {
			return nil, err
		}
	}
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			deleted := keyrange.Of(d.GetKey(), d.GetRangeEnd())
			for i, _ := findPut(puts, deleted.From); i < len(puts) && deleted.Contains(puts[i].key); i++ {
				puts[i].after = mvcc.QuotaAmount{}
			}
		}
		if p := op.GetRequestPut(); counts(p) {
			i, _ := findPut(puts, p.GetKey())
			puts[i].after = mvcc.AmountOfKey(p.GetKey(), len(p.GetValue()))
		}
	}
	return puts, nil
}

func findPut(puts []putEffect, key []byte) (i int, found bool) {
	return slices.BinarySearchFunc(puts, key, func(p putEffect, key []byte) int { return slices.Compare(p.key, key) })
}

// checkGrowthAfterDeletes is like checkGrowth, but gives credit for the keys that ops delete. Keys listed in puts are
// skipped, because they are already accounted for. The scan stops as soon as the net growth fits the quota.
func (a *applier) checkGrowthAfterDeletes(
	r *mvcc.QuotaRecord, growth mvcc.QuotaAmount, ops []*pb.RequestOp, puts []putEffect,
) error {
	var allowed bool
	subtract := func(c *mvcc.Change) (more bool, _ error) {
		if _, isPut := findPut(puts, c.Key); !isPut {
			growth = growth.Minus(amountOf(c.Key, c))
		}
		limit, _ := r.Exceeded(growth)
		allowed = limit == 0
		return !allowed, nil
	}
	for _, span := range deletedSpans(ops) {
		span = span.Intersect(keyrange.Prefix([]byte(r.Prefix)))
		if err := a.Each(context.Background(), span, a.Rev, mvcc.KeysOnly, subtract); err != nil || allowed {
			return err
		}
	}
	return checkGrowth(r, growth)
}

// deletedSpans returns the union of the ranges that ops delete.
func deletedSpans(ops []*pb.RequestOp) keyrange.Spans {
	var spans []keyrange.Span
	for _, op := range ops {
		if d := op.GetRequestDeleteRange(); d != nil {
			spans = append(spans, keyrange.Of(d.GetKey(), d.GetRangeEnd()))
		}
	}
	return keyrange.Spans{}.With(spans...)
}

// noteChange records that the current command has changed a key's quota usage from before to after.
func (q *quotas) noteChange(key []byte, before, after mvcc.QuotaAmount) {
	for i := range q.Quotas {
		if q.Quotas[i].Covers(key) {
			q.growth[i] = q.growth[i].Plus(after).Minus(before)
		}
	}
}

// releaseQuotas looks up the size of a key that the current command is about to delete, and records that the key's
// quotas shrink by that size.
func (a *applier) releaseQuotas(key []byte) error {
	if !a.quotas.Covers(key) {
		return nil
	}
	before, err := a.currentAmount(key)
	a.quotas.noteChange(key, before, mvcc.QuotaAmount{})
	return err
}

// updateQuotaUsage adds the effect of the current command to the usage of the quotas.
func (a *applier) updateQuotaUsage() {
	if len(a.quotas.growth) == 0 {
		return
	}
	for i, growth := range a.quotas.growth {
		if r := a.quotas.Quotas[i]; growth != (mvcc.QuotaAmount{}) {
			r.Used = r.Used.Plus(growth)
			a.storeQuota(i, r)
		}
	}
	clear(a.quotas.growth)
}
