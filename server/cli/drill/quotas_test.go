package drill

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/kv/keyrange"
	"github.com/musterhq/muster/server/internal/service/space"
)

// limitedPrefix has the keys that fill their quotas.
const limitedPrefix = "limited/"

const quotaRefusal = "a write that exceeds the quota of its prefix"

// fillQuotas writes and deletes keys below two nested quotas, and changes the quotas meanwhile. The record checks that
// a refused write is never applied.
func (c *client) fillQuotas() {
	key := func() []byte { return fmt.Append(nil, limitedPrefix, pick(c.dice, "a/", "b/"), c.dice.IntN(4)) }
	c.every(600*time.Millisecond, func(ctx context.Context, m *member) error {
		if c.dice.percent(20) {
			return c.changeQuota(ctx, space.QuotaClient{Admin: c.admin(m)})
		}
		put, deleted, alone := key(), key(), c.dice.percent(70)
		err := c.write(ctx, m, c.dice.IntN(500), func(value []byte) proto.Message {
			if alone {
				return &pb.PutRequest{Key: put, Value: value}
			}
			remove := &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: deleted}}
			return &pb.TxnRequest{Success: []*pb.RequestOp{opPut(put, value), {Request: remove}}}
		})
		if kv.IsQuotaExceeded(err) {
			c.reach(quotaRefusal)
		}
		return err
	})
}

// changeQuota sets or deletes a quota. The keys of other clients get quotas that only count them.
func (c *client) changeQuota(ctx context.Context, quotas space.QuotaClient) error {
	prefix := pick(c.dice, limitedPrefix, limitedPrefix+"a/")
	limits := space.Limits{Keys: new(c.dice.Int64N(6)), Bytes: new(1 + c.dice.Int64N(2000))}
	if c.dice.percent(40) {
		prefix, limits = pick(c.dice, registerPrefix, leasePrefix, largePrefix), space.Limits{Bytes: new(int64(1 << 40))}
	}
	if c.dice.percent(20) {
		return errorOf(quotas.DeleteQuota(ctx, prefix))
	}
	return errorOf(quotas.SetQuota(ctx, prefix, limits))
}

// checkQuotas compares the usage of each quota on each member with the keys, and with `muster du`.
func (r *run) checkQuotas() error {
	for _, m := range r.all() {
		err := r.retry(func(ctx context.Context) error {
			list, err := space.QuotaClient{Admin: r.root.admin(m)}.Quotas(ctx)
			for i := 0; i < len(list.Quotas) && err == nil; i++ {
				err = r.checkQuota(ctx, m, list.Quotas[i])
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) checkQuota(ctx context.Context, m *member, q space.Quota) error {
	span := keyrange.Prefix([]byte(q.Text))
	resp, err := pb.NewKVClient(r.root.conn(m)).Range(ctx, &pb.RangeRequest{Key: span.From, RangeEnd: span.End()})
	if err != nil {
		return err
	}
	if q.UsedRatio >= 1 {
		why, err := admin.Get[admin.WhyAnswer](ctx, r.root.admin(m), "/v1/why?cluster=1")
		if err != nil {
			return err
		}
		if !strings.Contains(fmt.Sprint(why.Reasons), fmt.Sprintf("%q uses", q.Raw)) {
			return fmt.Errorf("%s doesn't name the full prefix %q to root: %v", m.Name, q.Raw, why.Reasons)
		}
	}
	var size int64
	for _, found := range resp.Kvs {
		size += int64(len(found.Key) + len(found.Value))
	}
	du, err := space.QuotaClient{Admin: r.root.admin(m)}.Usage(ctx, q.Text, 0)
	if err == nil && (q.Counting || q.Keys != resp.Count || q.Bytes != size || du.Total.Keys != q.Keys || du.Total.Bytes != size) {
		return fmt.Errorf("%s has %d keys of %d bytes, but the quota %+v and the usage %+v", m.Name, resp.Count, size, q, du.Total)
	}
	return err
}
