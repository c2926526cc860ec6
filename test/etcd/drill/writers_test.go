package drill

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

// writers has one client for each member. The clients write each key at most once, and
// remember which writes were acknowledged.
type writers struct {
	conns map[*member]*grpc.ClientConn
	stop  func() // returns when all clients have ended

	mu    sync.Mutex
	acked map[string]int64 // the revision of each key
}

func startWriters(t *testing.T, members []*member) *writers {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	w := &writers{conns: map[*member]*grpc.ClientConn{}, acked: map[string]int64{}}
	w.stop = func() { cancel(); group.Wait() }
	t.Cleanup(w.stop)
	const redial = 100 * time.Millisecond
	for _, m := range members {
		conn, err := grpc.NewClient("passthrough:///"+m.Client,
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)),
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: redial, MaxDelay: redial, Multiplier: 1},
				MinConnectTimeout: 5 * time.Second,
			}))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		w.conns[m] = conn
		group.Go(func() { w.write(ctx, pb.NewKVClient(conn), m.Name) })
	}
	return w
}

// write puts up to 40 keys a second until ctx ends. After every hundredth, it compacts the history.
func (w *writers) write(ctx context.Context, kv pb.KVClient, prefix string) {
	pace := time.Tick(25 * time.Millisecond)
	for i := 0; ctx.Err() == nil; i++ {
		<-pace
		key := fmt.Sprint(prefix, "/", i)
		once, cancel := context.WithTimeout(ctx, 2*time.Second)
		r, err := kv.Put(once, &pb.PutRequest{Key: []byte(key), Value: []byte(valueOf(key))})
		if err == nil && i%100 == 99 {
			kv.Compact(once, &pb.CompactionRequest{Revision: r.Header.Revision - 1}) // another client may have compacted further
		}
		cancel()
		if err == nil {
			w.mu.Lock()
			w.acked[key] = r.Header.Revision
			w.mu.Unlock()
		}
	}
}

// valueOf returns the value of a key. A third of the values is large enough for a blob file.
func valueOf(key string) string {
	sum := sha256.Sum256([]byte(key))
	return strings.Repeat(fmt.Sprintf("%x", sum), 6+6*int(sum[0]%3))
}

// count returns the number of acknowledged writes.
func (w *writers) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acked)
}

// awaitWrites waits until n more writes have been acknowledged.
func (d *drill) awaitWrites(n int) {
	d.t.Helper()
	want := d.writers.count() + n
	d.await("the cluster takes writes", func(context.Context) error {
		if have := d.writers.count(); have < want {
			return fmt.Errorf("%d of %d writes are missing", want-have, n)
		}
		return nil
	})
}

// checkKeys checks that m has each acknowledged write once, with its value and revision.
// It returns the revision at which it has read.
func (d *drill) checkKeys(m *member) int64 {
	d.t.Helper()
	d.writers.mu.Lock()
	missing := maps.Clone(d.writers.acked)
	d.writers.mu.Unlock()
	var all *pb.RangeResponse
	d.await(m.Name+" lists its keys", func(ctx context.Context) (err error) {
		d.must(m.Alive())
		all, err = pb.NewKVClient(d.writers.conns[m]).Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
		return err
	})
	for _, kv := range all.Kvs {
		key := string(kv.Key)
		revision, acked := missing[key]
		if string(kv.Value) != valueOf(key) || kv.Version != 1 || acked && kv.ModRevision != revision {
			d.t.Fatalf("%s has %v; the write was acknowledged with revision %d", m.Name, kv, revision)
		}
		delete(missing, key)
	}
	if len(missing) > 0 {
		d.t.Fatalf("%s has lost %d acknowledged writes", m.Name, len(missing))
	}
	return all.Header.Revision
}

// checkEqual checks that all members have all writes, and the same history.
func (d *drill) checkEqual() {
	d.t.Helper()
	var revision int64
	var hashes []uint32
	for i, m := range d.members {
		if read := d.checkKeys(m); i == 0 {
			revision = read
		}
		d.await(m.Name+" hashes its keys", func(ctx context.Context) error {
			r, err := pb.NewMaintenanceClient(d.writers.conns[m]).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
			if err == nil {
				hashes = append(hashes, r.Hash)
			}
			return err
		})
		if hashes[i] != hashes[0] {
			d.t.Fatalf("the members differ at revision %d: hashes %v", revision, hashes)
		}
	}
}
