package comparison

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

// These events change many keys that no client watches. Watches may fall behind, but must not end.

// bulkDelete deletes 60,000 keys in one request.
func (r *trial) bulkDelete() {
	r.fillBulk()
	r.bulkRequest(clientv3.OpDelete("/bulk/", clientv3.WithPrefix()))
}

// bulkRevoke revokes a lease of 60,000 keys.
func (r *trial) bulkRevoke() {
	lease, err := r.admin.Grant(r.ctx, quietTTL)
	r.must(err)
	r.fillBulk(clientv3.WithLease(lease.ID))
	r.countRequest("admin", errorOf(r.admin.Revoke(r.ctx, lease.ID)))
}

// fillBulk writes 60,000 small keys.
func (r *trial) fillBulk(options ...clientv3.OpOption) {
	const writers, transactions, keys = 10, 50, 120
	together(writers, func(i int) {
		for j := range transactions {
			var puts []clientv3.Op
			for k := range keys {
				puts = append(puts, clientv3.OpPut(fmt.Sprintf("/bulk/%d/%d/%d", i, j, k), "value", options...))
			}
			r.bulkRequest(clientv3.OpTxn(nil, puts, nil))
		}
	})
}

// writeBurst has eight writers put 96 values of 1 MB without a pause.
func (r *trial) writeBurst() {
	value := randomValue(1_000_000)
	together(8, func(i int) {
		for range 12 {
			r.bulkRequest(clientv3.OpPut(fmt.Sprint("/bulk/", i), value))
		}
	})
}

func (r *trial) bulkRequest(op clientv3.Op) {
	ctx, cancel := context.WithTimeout(r.ctx, system.Patience)
	defer cancel()
	r.countRequest("admin", errorOf(r.admin.Do(ctx, op)))
}
