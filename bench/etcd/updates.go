package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/delay"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// updater updates random objects with compare-and-swap transactions, as kube-apiserver does. It also watches the
// objects without previous values, as Kubernetes 1.38 does, and verifies each event.
type updater struct {
	objects
	conns []*clientv3.Client // used in turn

	mu       sync.Mutex
	random   *rand.Rand
	states   []keyState        // by the key's number
	acked    map[int64]uint32  // checksums of the updates that succeeded, by revision
	events   map[int64]uint32  // checksums of the events, by revision
	previous map[string]uint32 // checksum of each key's last event
	versions map[string]int64  // version of each key's last event
	watched  int64             // revision of the last event
	wrong    error             // the first wrong response or event
}

// keyState is what the updater knows about one key.
type keyState struct {
	revision  int64 // of the last modification
	version   int   // of the last value that was sent
	inFlight  bool
	uncertain bool // an update has failed, and may be applied at any time
}

// newUpdater returns an updater for the existing objects o. It watches them with the watcher client until ctx ends.
func newUpdater(ctx context.Context, o objects, conns []*clientv3.Client, watcher *clientv3.Client) (*updater, error) {
	u := &updater{
		objects:  o,
		conns:    conns,
		random:   rand.New(rand.NewPCG(0, 0)),
		acked:    map[int64]uint32{},
		events:   map[int64]uint32{},
		previous: map[string]uint32{},
		versions: map[string]int64{},
	}
	// Generate one value before any update is timed. The first value loads the sample data, which takes hundreds of
	// milliseconds on a busy machine.
	o.rawValue(0, 0)
	for from := 0; from < o.keys; from += namespaceKeys {
		to := min(from+namespaceKeys, o.keys)
		page, err := watcher.Get(ctx, o.key(from), clientv3.WithRange(o.key(to)), clientv3.WithKeysOnly())
		if err := expect(err, to-from, page); err != nil {
			return nil, err
		}
		for _, kv := range page.Kvs {
			u.states = append(u.states, keyState{revision: kv.ModRevision, version: int(kv.Version) - 1})
		}
		u.watched = page.Header.Revision
	}
	ch, err := watch(ctx, watcher, o.prefix, clientv3.WithPrefix())
	if err == nil {
		go u.receive(ch)
	}
	return u, err
}

// arrivals returns a load with the given number of operations per second.
func arrivals(rate int) measure.Arrivals {
	return measure.Arrivals{PerSecond: rate, Timeout: opTimeout, Sleep: delay.Sleep}
}

// run updates objects at a fixed rate for the duration d, and verifies their events.
func (u *updater) run(ctx context.Context, rate int, d time.Duration) (measure.Window, error) {
	w, err := arrivals(rate).Run(ctx, u.update, measure.For(d))
	if err != nil {
		return w, err
	}
	return w, u.verify(ctx)
}

// choose returns a random key that has no update in flight, and marks it as in flight.
func (u *updater) choose() (i int, state keyState, ok bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	first := u.random.IntN(u.keys)
	for n := range u.keys {
		if i = (first + n) % u.keys; !u.states[i].inFlight {
			state = u.states[i]
			u.states[i].inFlight = true
			return i, state, true
		}
	}
	return 0, state, false
}

// update carries out update number n.
func (u *updater) update(ctx context.Context, n int) error {
	i, state, ok := u.choose()
	if !ok {
		return errors.New("every key has an update in flight")
	}
	state.version++
	key, value := u.key(i), u.value(i, state.version)
	rev, err := u.compareAndPut(ctx, u.conns[n%len(u.conns)], key, value, state)
	u.mu.Lock()
	defer u.mu.Unlock()
	if state.uncertain = err != nil; err == nil {
		state.revision, u.acked[rev] = rev, checksum([]byte(key), []byte(value))
	}
	u.states[i] = state
	return err
}

// compareAndPut updates key with a compare-and-swap, and returns the new revision. It retries if an earlier update that
// seemed to fail was applied after all.
func (u *updater) compareAndPut(ctx context.Context, c *clientv3.Client, key, value string, state keyState) (int64, error) {
	for {
		resp, err := c.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", state.revision)).
			Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		if err != nil {
			return 0, err
		}
		if resp.Succeeded {
			return resp.Header.Revision, nil
		}
		kvs := resp.Responses[0].GetResponseRange().GetKvs()
		if !state.uncertain || len(kvs) != 1 {
			err := fmt.Errorf("%s is no longer at revision %d", key, state.revision)
			u.fail(err)
			return 0, err
		}
		state.revision = kvs[0].ModRevision
	}
}

// compact compacts the history that the watch has received. It retries while the servers are overloaded.
func (u *updater) compact(ctx context.Context) error {
	u.mu.Lock()
	rev := u.watched
	u.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return testproc.Await(ctx, func() error {
		if _, err := u.conns[0].Compact(ctx, rev); !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		return nil
	})
}

func checksum(key, value []byte) uint32 {
	return crc32.Update(crc32.ChecksumIEEE(key), crc32.IEEETable, value)
}

// fail makes verify return err, unless there was an earlier error.
func (u *updater) fail(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.wrong == nil {
		u.wrong = err
	}
}

func (u *updater) receive(ch clientv3.WatchChan) {
	for resp := range ch {
		if err := resp.Err(); err != nil {
			u.fail(err)
		}
		for _, e := range resp.Events {
			if err := u.noteEvent(e.Kv, e.PrevKv); err != nil {
				u.fail(fmt.Errorf("the event of revision %d %w", e.Kv.ModRevision, err))
			}
		}
	}
	u.fail(errors.New("the watch ended"))
}

// noteEvent checks that an event directly follows the last one of its key, and keeps its checksum for verify.
func (u *updater) noteEvent(kv, prev *mvccpb.KeyValue) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	last, seen := u.versions[string(kv.Key)]
	switch {
	case kv.ModRevision <= u.watched:
		return fmt.Errorf("came after revision %d", u.watched)
	case prev != nil:
		return errors.New("has a previous value, which was not requested")
	case seen && kv.Version != last+1:
		return fmt.Errorf("has version %d of its key, want %d", kv.Version, last+1)
	}
	u.versions[string(kv.Key)] = kv.Version
	sum := checksum(kv.Key, kv.Value)
	u.watched, u.events[kv.ModRevision], u.previous[string(kv.Key)] = kv.ModRevision, sum, sum
	return nil
}

// verify waits for the events of all updates that succeeded. It returns an error if an event is missing, or
// if a response or an event was wrong.
func (u *updater) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	var wrong error
	err := testproc.Await(ctx, func() error {
		u.mu.Lock()
		defer u.mu.Unlock()
		wrong = u.wrong
		for rev, sum := range u.acked {
			switch {
			case wrong != nil:
				return nil
			case rev > u.watched:
				return fmt.Errorf("the watch is at revision %d, before the update of revision %d", u.watched, rev)
			case u.events[rev] != sum:
				wrong = fmt.Errorf("the event of revision %d is missing, or differs from the update", rev)
			}
			delete(u.acked, rev)
		}
		return nil
	})
	return errors.Join(wrong, err)
}

// verifyStored returns an error unless kvs has all objects, each with the value of its last event. Together with verify,
// this shows that no acknowledged update was lost.
func (u *updater) verifyStored(kvs []*mvccpb.KeyValue) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(kvs) != u.keys {
		return fmt.Errorf("%d keys are stored, want %d", len(kvs), u.keys)
	}
	for i, kv := range kvs {
		want, updated := u.previous[u.key(i)]
		if !updated {
			want = checksum([]byte(u.key(i)), []byte(u.value(i, 0)))
		}
		if checksum(kv.Key, kv.Value) != want {
			return fmt.Errorf("%s doesn't have the value of its last update", u.key(i))
		}
	}
	return nil
}
