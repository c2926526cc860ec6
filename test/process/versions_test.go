package process

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/network/wire"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// otherBuild builds muster with the text old replaced by the text new in one source file,
// and returns the binary's path.
func otherBuild(t *testing.T, name, file, old, new string) string {
	t.Helper()
	file, err := filepath.Abs(filepath.Join("../..", file))
	if err != nil {
		t.Fatal(err)
	}
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if strings.Count(string(source), old) != 1 {
		t.Fatalf("%s doesn't hold %q once", file, old)
	}
	dir := t.TempDir()
	changed, overlay, out := filepath.Join(dir, "changed.go"), filepath.Join(dir, "overlay.json"), filepath.Join(dir, name)
	b, err := json.Marshal(map[string]any{"Replace": map[string]string{file: changed}})
	if err != nil {
		t.Fatal(err)
	}
	for path, content := range map[string][]byte{changed: []byte(strings.Replace(string(source), old, new, 1)), overlay: b} {
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := testproc.Build(t.Context(), ".", out, "../../cmd/muster", "-overlay", overlay); err != nil {
		t.Fatal(err)
	}
	return out
}

// A member that restarts as a release without a protocol version in common is
// refused. Both sides name the versions of both, and the cluster goes on without
// it. Restarted as the right release, the member takes part again.
func TestMixedVersions(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	const later = wire.MaxProtocol + 1
	source := "const MinProtocol, MaxProtocol = %d, %d"
	next := otherBuild(t, "next", "internal/network/wire/protocol.go", fmt.Sprintf(source, wire.MinProtocol, wire.MaxProtocol), fmt.Sprintf(source, later, later))
	ms := formed(t)
	fill(t, dial(t, ms...), "a", 5)
	other := follower(ms, leader(t, ms))
	rest := ms[:0:0]
	for _, m := range ms {
		if m != other {
			rest = append(rest, m)
		}
	}
	other.term()
	other.Program = next
	other.start()
	for _, m := range ms {
		eventually(t, m.Name+" says that the protocols differ", func() bool {
			why := m.why()
			return strings.Contains(why, fmt.Sprint(wire.MinProtocol, " to ", wire.MaxProtocol)) && strings.Contains(why, fmt.Sprint(later, " to ", later))
		})
	}
	before, err := rest[0].status()
	if err != nil {
		t.Fatal(err)
	}
	fill(t, dial(t, rest...), "b", 20)
	// Another term would disturb the others when they hear of it. (Theirs may rise
	// without it, on a busy machine.)
	if s, err := other.status(); err != nil || s.Leader != 0 || s.Committed >= before.Committed+20 || s.Term > before.Term {
		t.Fatalf("it takes part: %+v, %v; the others were in term %d", s, err, before.Term)
	}
	if s, err := rest[0].status(); err != nil || len(s.Members) != 3 {
		t.Fatalf("the others were disturbed: %+v, %v", s, err)
	}
	lone := newMember(t, "n4", "--join-only", "--seeds", rest[0].Peer)
	lone.Program = next
	lone.start()
	eventually(t, "one that is to join says it, too", func() bool { return strings.Contains(lone.why(), "protocol") })
	eventually(t, "and so does the member that it asked", func() bool {
		return strings.Contains(rest[0].why(), "with protocol versions") && strings.Contains(rest[0].why(), "n4")
	})
	lone.Kill()

	if code := other.term(); code != 0 {
		t.Fatalf("exit %d", code)
	}
	other.Program = testproc.Muster(t)
	other.start()
	ready(t, ms...)
	same(t, leader(t, ms), other)
	c := dial(t, other)
	full(t, c, "a", 5)
	full(t, c, "b", 20)
}

// The members of a cluster of the last release are replaced one at a time by
// today's build, while clients write, and one of them goes back to that
// release in between. No acknowledged write is lost, and each member serves
// beside members of the other release. A node of either release joins a cluster
// of the other, which takes a snapshot. In the end a member of the release
// holds the same as the others after writes of every kind.
func TestRollingUpgrade(t *testing.T) {
	depth.Slow(t)
	today, released := testproc.Muster(t), testproc.LastRelease.Muster(t)
	t.Parallel() // now that the compiler has had all cores
	ms := founders(t, 3)
	for _, m := range ms {
		m.Flags = append(m.Flags, "--bcrypt-cost", "4")
		m.Program = released
		m.start()
	}
	ready(t, ms...)
	join := func(name, binary string) *member {
		m := newMember(t, name, "--join-only", "--seeds", ms[0].Peer, "--bcrypt-cost", "4")
		m.Program = binary
		m.start()
		ready(t, m)
		same(t, ms[0], m)
		put(t, dial(t, m), "through "+name, name)
		return m
	}
	join("n4", today)
	w := newWriter(t, ms...)
	clients := make([]*clientv3.Client, len(ms))
	for i, m := range ms {
		clients[i] = dial(t, m)
	}
	type restart struct {
		member int
		binary string
	}
	// The last two steps check that a complete upgrade doesn't prevent a downgrade.
	steps := []restart{{0, today}, {1, today}, {1, released}, {1, today}, {2, today}, {0, released}, {0, today}}
	for step, s := range steps {
		m := ms[s.member]
		if code := m.term(); code != 0 {
			t.Fatalf("%s: exit %d", m.Name, code)
		}
		m.Program = s.binary
		m.start()
		ready(t, ms...)
		for i, c := range clients {
			put(t, c, fmt.Sprint("through ", i), fmt.Sprint(step))
			renew(t, c)
		}
		for i := range clients {
			if got := get(t, clients[(i+1)%len(clients)], fmt.Sprint("through ", i)); got != fmt.Sprint(step) {
				t.Fatalf("step %d: %s has %q of what was written through %s", step, ms[(i+1)%len(ms)].Name, got, ms[i].Name)
			}
		}
		changeLargeValues(t, clients, step)
		w.awaitWrites(t)
	}
	w.end()
	for i, m := range ms {
		same(t, ms[0], m)
		full(t, clients[i], "w", int(w.acked.Load()))
	}
	old := join("n5", released)
	writeReleased(t, clients[0])
	for _, m := range ms {
		same(t, old, m)
	}
	want := strings.Split(content(t, old), "\n")
	for _, m := range ms {
		if line, ok := firstDifference(strings.Split(content(t, m), "\n"), want); ok {
			t.Errorf("%s and %s differ: %s", m.Name, old.Name, line)
		}
	}
}

// changeLargeValues writes, deletes and compacts keys whose values are large enough for the
// store's index. All members must list the same keys.
func changeLargeValues(t *testing.T, clients []*clientv3.Client, step int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	large := strings.Repeat("x", 2000)
	put(t, clients[0], fmt.Sprint("large/", step), large)
	put(t, clients[0], "large/same", large)
	deleted, err := clients[0].Delete(ctx, fmt.Sprint("large/", step-1))
	if err == nil {
		_, err = clients[0].Compact(ctx, deleted.Header.Revision)
	}
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range clients {
		list, err := c.Get(ctx, "large/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
		if err != nil || list.Count != 2 || string(list.Kvs[0].Key) != fmt.Sprint("large/", step) || list.Kvs[1].Version <= int64(step) {
			t.Fatalf("step %d: member %d lists %v, %v", step, i+1, list, err)
		}
	}
}

// renew grants a lease, renews it and revokes it. Members ask their leader to
// renew leases.
func renew(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	l, err := c.Grant(ctx, 60)
	if err == nil {
		_, err = c.KeepAliveOnce(ctx, l.ID)
	}
	if err == nil {
		_, err = c.Revoke(ctx, l.ID)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// writer is a client that writes one key after the other: what fill would write
// with the prefix "w".
type writer struct {
	acked atomic.Int64 // how many keys were acknowledged
	stop  context.CancelFunc
	done  chan struct{}
}

func newWriter(t *testing.T, ms ...*member) *writer { return startWriter(t, dial(t, ms...)) }

func startWriter(t *testing.T, c *clientv3.Client) *writer {
	ctx, stop := context.WithCancel(context.Background())
	w := &writer{stop: stop, done: make(chan struct{})}
	t.Cleanup(w.end)
	go func() {
		defer close(w.done)
		for ctx.Err() == nil {
			i := w.acked.Load()
			try, cancel := context.WithTimeout(ctx, 5*time.Second)
			_, err := c.Put(try, fmt.Sprint("w", i), fmt.Sprint("value of w", i))
			cancel()
			if err == nil {
				w.acked.Add(1)
			}
			time.Sleep(depth.Pick(25*time.Millisecond, 5*time.Millisecond)) // so that all keys can be read in the end
		}
	}()
	return w
}

// awaitWrites waits until several more writes are acknowledged.
func (w *writer) awaitWrites(t *testing.T) {
	t.Helper()
	before := w.acked.Load()
	eventually(t, "writes go on", func() bool { return w.acked.Load() > before+5 })
}

// end stops the client.
func (w *writer) end() {
	w.stop()
	<-w.done
}
