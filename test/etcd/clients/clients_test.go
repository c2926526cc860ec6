package clients

import (
	"context"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/ramdisk"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// cases lists the tests of the client libraries. Each test has its own key prefix, so that
// all can share a cluster. Members may be killed during a test, but a majority keeps
// running.
var cases = []struct {
	name string
	run  func(t *testing.T, c *system.Cluster)
}{
	{"Mutex", mutex},
	{"Election", election},
	{"STM", stm},
	{"Leasing", leasingKV},
	{"Namespace", namespaced},
	{"Mirror", mirrored},
	{"Ordering", ordered},
	{"Snapshot", snapshots},
}

// killTime is for how long members are killed.
var killTime = depth.Pick(4*time.Second, 10*time.Second)

func TestMain(m *testing.M) {
	ramdisk.Use()
	m.Run()
}

func TestClients(t *testing.T) {
	for _, kind := range system.Kinds() {
		t.Run(kind.Name, func(t *testing.T) {
			c := system.Start(t, kind, 3)
			for _, tc := range cases {
				t.Run(tc.name, func(t *testing.T) { tc.run(t, c) })
			}
			// Not while members are killed: a lock of which nobody knows whether it
			// was taken can't be given back, for its key is drawn anew each time.
			t.Run("RWMutex", func(t *testing.T) { rwMutex(t, c) })
			t.Run("killed", func(t *testing.T) {
				if kind.Name == system.Etcd.Name && !depth.Full() {
					t.Skip("runs on etcd with TEST_DEEP=1")
				}
				stop := killing(t, c)
				defer stop()
				for end := time.Now().Add(killTime); time.Now().Before(end) && !t.Failed(); {
					for _, tc := range cases {
						t.Run(tc.name, func(t *testing.T) { tc.run(t, c) })
					}
				}
			})
		})
	}
}

// killing kills and restarts the members in turn until stop is called. All members are
// running when stop returns.
func killing(t *testing.T, c *system.Cluster) (stop func()) {
	quit := make(chan struct{})
	var wg sync.WaitGroup
	wg.Add(1)
	go func() {
		defer wg.Done()
		for i := 0; ; i++ {
			m := c.Members[i%len(c.Members)]
			m.Kill()
			pause(quit, time.Second)
			if err := m.Start(); err != nil {
				t.Error(err)
				return
			}
			if err := m.WaitReady(); err != nil {
				t.Error(err)
				return
			}
			if pause(quit, time.Second) {
				return
			}
		}
	}()
	return func() {
		close(quit)
		wg.Wait()
	}
}

// pause waits for d, or until quit is closed. It reports whether quit was closed.
func pause(quit chan struct{}, d time.Duration) bool {
	select {
	case <-quit:
		return true
	case <-time.After(d):
		return false
	}
}

// connect returns a client of all endpoints.
func connect(t *testing.T, c *system.Cluster) *clientv3.Client {
	t.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	return client
}

func patience(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), system.Patience)
	t.Cleanup(cancel)
	return ctx
}

// again retries an idempotent operation until it succeeds. clientv3 doesn't retry a write
// that was interrupted by a member's failure.
func again(ctx context.Context, do func() error) error {
	return eventually.Every(ctx, 50*time.Millisecond, do)
}

// put is repeated until it is known to have happened.
func put(t *testing.T, kv clientv3.KV, key, value string) {
	t.Helper()
	ctx := patience(t)
	if err := again(ctx, func() error { _, err := kv.Put(ctx, key, value); return err }); err != nil {
		t.Fatal(err)
	}
}

// prefix returns a key prefix that is unique to the test.
func prefix(t *testing.T) string { return t.Name() + "/" }
