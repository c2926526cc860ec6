package comparison

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/musterhq/muster/internal/testkit/eventually"
)

const (
	// retention is for how many seconds history is kept. A busy watch that reconnects must find its last event.
	retention = 10

	// Each member has one quiet client, with these numbers of watches and of waits for a lock.
	quietWatches, quietWaits = 10, 2

	quietPrefix = "/quiet/"
	quietTTL    = 3600 // in seconds; the leases of the quiet clients outlast every event
)

// quietClients watch keys that nobody writes, and wait for locks that nobody releases, until the trial ends.
//
// Each client knows only one member. After a lost connection, etcd's Go client resumes a quiet watch at a revision
// that is compacted, and gives it up. With all endpoints, chance would decide how many watches an event ends that way.
type quietClients struct {
	clients []*clientv3.Client
	holder  clientv3.LeaseID // holds all the locks
	// Each watch and each wait sends one result to its channel: nil if it was woken, or else why it has ended.
	watches, waits chan error
}

// age makes a new cluster resemble one that has run for a while. It starts the quiet clients, gives the store a history
// of overwritten and deleted keys, and compacts the revision at which the quiet clients began. Compactions go on until
// the trial ends.
func (r *trial) age() {
	r.startQuietClients()
	var revisions []int64
	for range retention + 1 {
		r.fill(r.admin, "history", 2, 50, 100)
		r.retry("keys are deleted", func(ctx context.Context) error {
			resp, err := r.admin.Delete(ctx, group("history", 0), clientv3.WithPrefix())
			if err == nil {
				revisions = append(revisions, resp.Header.Revision)
			}
			return err
		})
	}
	r.must(errorOf(r.admin.Compact(r.ctx, revisions[0], clientv3.WithCompactPhysical())))
	r.clients.Go(func() { r.keepCompacting(revisions[1:]) })
}

// keepCompacting compacts once a second. Each time, it takes the first revision from the queue and appends the current
// one. Its calls are not counted, and may fail during an event.
func (r *trial) keepCompacting(queue []int64) {
	maintenance := pb.NewMaintenanceClient(r.admin.ActiveConnection())
	for r.pause(time.Second) {
		ctx, cancel := context.WithTimeout(r.ctx, requestTimeout)
		if status, err := maintenance.Status(ctx, &pb.StatusRequest{}); err == nil {
			r.admin.Compact(ctx, queue[0])
			queue = append(queue[1:], status.Header.Revision)
		}
		cancel()
	}
}

// startQuietClients returns when the members have all watches of the quiet clients.
func (r *trial) startQuietClients() {
	q, members := &r.quiet, len(r.endpoints)
	q.watches, q.waits = make(chan error, members*quietWatches), make(chan error, members*quietWaits)
	holder := r.newSession(r.admin, quietTTL)
	q.holder = holder.Lease()
	for i, endpoint := range r.endpoints {
		c := r.connect(appUser, []string{endpoint})
		q.clients = append(q.clients, c)
		for range quietWatches {
			watch := c.Watch(r.ctx, quietPrefix, clientv3.WithPrefix())
			r.clients.Go(func() { q.watches <- awaitEvent(watch) })
		}
		waiter := r.newSession(c, quietTTL)
		for j := range quietWaits {
			name := fmt.Sprintf("/quiet-locks/%d/%d", i, j)
			r.retry("a lock is held", concurrency.NewMutex(holder, name).Lock)
			r.clients.Go(func() { q.waits <- concurrency.NewMutex(waiter, name).Lock(r.ctx) })
		}
	}
	eventually.True(r.t, "the quiet clients watch", func() bool {
		r.scrape()
		var watches float64
		for _, m := range r.monitor {
			watches += m.last.sum("etcd_debugging_mvcc_watcher_total")
		}
		return int(watches) >= cap(q.watches)+cap(q.waits)
	})
}

// awaitEvent waits for an event, and returns an error if the watch ends first.
func awaitEvent(watch clientv3.WatchChan) error {
	for resp := range watch {
		if err := resp.Err(); err != nil || len(resp.Events) > 0 {
			return err
		}
	}
	return errors.New("closed")
}

// wakeQuietClients writes the quiet key and releases the locks. It counts the watches and waits that don't notice.
func (r *trial) wakeQuietClients() {
	q := &r.quiet
	for _, c := range q.clients {
		c.ActiveConnection().ResetConnectBackoff()
	}
	r.put(r.admin, quietPrefix+"key", "")
	r.retry("the locks are released", func(ctx context.Context) error {
		if _, err := r.admin.Revoke(ctx, q.holder); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return err
		}
		return nil // an earlier attempt has revoked the lease
	})
	ctx, cancel := context.WithTimeout(r.ctx, 3*requestTimeout)
	defer cancel()
	for name, results := range map[string]chan error{"watches": q.watches, "waits for a lock": q.waits} {
		ended := "quiet: ended " + name
		r.add(ended, 0)
		for range cap(results) {
			select {
			case err := <-results:
				if err != nil {
					r.add(ended, 1)
					r.add(ended+": "+simplify(describe(err)), 1)
				}
			case <-ctx.Done():
				r.add("quiet: silent "+name, 1)
			}
		}
	}
}
