package process

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
)

// wipe empties the disk of a member that is down.
func (m *member) wipe() {
	m.t.Helper()
	if err := os.RemoveAll(m.Dir); err != nil {
		m.t.Fatal(err)
	}
}

// fill puts n keys through any of the members.
func fill(t *testing.T, c *clientv3.Client, prefix string, n int) {
	t.Helper()
	for i := range n {
		put(t, c, fmt.Sprint(prefix, i), fmt.Sprint("value of ", prefix, i))
	}
}

// full checks that all n keys written by fill have the right values.
func full(t *testing.T, c *clientv3.Client, prefix string, n int) {
	t.Helper()
	for i := range n {
		if got, want := get(t, c, fmt.Sprint(prefix, i)), fmt.Sprint("value of ", prefix, i); got != want {
			t.Fatalf("%s%d is %q, want %q", prefix, i, got, want)
		}
	}
}

// unavailable checks that no member in ms serves a linearizable read for five seconds.
func unavailable(t *testing.T, ms ...*member) {
	t.Helper()
	c := dial(t, ms...)
	for end := time.Now().Add(depth.Pick[time.Duration](3, 5) * electionTimeout); time.Now().Before(end); {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		r, err := c.Get(ctx, "a0")
		cancel()
		if err == nil {
			t.Fatalf("answered a linearizable read with %d keys", r.Count)
		}
	}
}

// Three members hold data; all stop; two lose their disks and are started with
// the same flags, while the third is down. No second cluster comes of it, and
// when the third is back nothing is merged and its data is there.
func TestTwoWipedWhileTheThirdIsDown(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	id := ready(t, ms...)
	third := ms[0]
	fill(t, dial(t, ms...), "a", 20)
	full(t, dial(t, third), "a", 20) // a write is acknowledged before every member has it
	for _, m := range ms {
		m.term()
	}
	for _, m := range ms[1:] {
		m.wipe()
		m.start()
	}
	for _, m := range ms[1:] {
		eventually(t, m.Name+" says for whom it waits", func() bool { return strings.Contains(m.why(), third.Peer) })
	}
	unavailable(t, ms[1:]...)
	for _, m := range ms[1:] {
		if s, err := m.status(); err != nil || s.Stage == "member" || !s.ClusterID.IsZero() {
			t.Fatalf("%s: stage %q, cluster %s, %v", m.Name, s.Stage, s.ClusterID, err)
		}
	}
	third.start()
	eventually(t, "the third is a member of its cluster still", func() bool {
		s, err := third.status()
		return err == nil && s.Stage == "member" && s.ClusterID == id
	})
	unavailable(t, ms...) // two of three disks are gone: nobody may guess
	out, code := muster(t, "get", "--serializable", "a7", "--endpoint", third.Client)
	if code != 0 || !strings.Contains(out, "value of a7") {
		t.Fatalf("a serializable read of what the third holds: code %d\n%s", code, out)
	}
	for _, m := range ms[1:] {
		if s, err := m.status(); err != nil || s.ClusterID != (cluster.ClusterID{}) && s.ClusterID != id {
			t.Fatalf("%s is in cluster %s, %v", m.Name, s.ClusterID, err)
		}
	}
}

// One member misses some writes, and another loses its disk. Started without the third
// member, these two must be unavailable rather than serve incomplete data. Once the third
// member is back, every acknowledged key is present.
func TestWipedBesideOneThatIsBehind(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	a, b, c := ms[0], ms[1], ms[2]
	fill(t, dial(t, ms...), "a", 5)
	c.term()
	fill(t, dial(t, a, b), "b", 20)
	a.term()
	b.term()
	b.wipe()
	b.start()
	c.start()
	eventually(t, "b asks to join", func() bool { s, err := b.status(); return err == nil && s.Stage == "blank" })
	unavailable(t, b, c)
	var healthy struct{ Health string }
	if err := c.get("/health", &healthy); err == nil && healthy.Health == "true" {
		t.Fatal("c says that it is healthy")
	}
	a.start()
	ready(t, a, c)
	client := dial(t, a, c)
	full(t, client, "a", 5)
	full(t, client, "b", 20)
}

// A voter that lost its disk comes back under its name and address as another
// node. It votes in place of the old one once it has caught up; nobody has to do
// anything.
func TestWipedVoterSameAddress(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	fill(t, dial(t, ms...), "a", 10)
	lost := follower(ms, leader(t, ms))
	was, err := lost.status()
	if err != nil {
		t.Fatal(err)
	}
	lost.Kill()
	lost.wipe()
	lost.start()
	others := ms[:0:0]
	for _, m := range ms {
		if m != lost {
			others = append(others, m)
		}
	}
	eventually(t, "the old one is out", func() bool {
		s, err := others[0].status()
		return err == nil && len(s.Members) == 3 && !slices.ContainsFunc(s.Members, func(m cluster.MemberStatus) bool { return m.ID == was.Self.ID })
	})
	ready(t, ms...)
	voters(t, others[0], 3)
	if s, err := lost.status(); err != nil || s.Self.ID == was.Self.ID {
		t.Fatalf("it has the ID %s again, %v", s.Self.ID, err)
	}
	full(t, dial(t, lost), "a", 10)
}

// countingConn counts the completed writes that contain a request.
type countingConn struct {
	net.Conn
	request []byte
	written *atomic.Int32
}

func (c countingConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if bytes.Contains(b[:n], c.request) {
		c.written.Add(1)
	}
	return n, err
}

// dialCounting returns a client for m, and the number of reads of key that the client has
// written to its socket.
func dialCounting(t *testing.T, m *member, key string) (*clientv3.Client, *atomic.Int32) {
	t.Helper()
	request, err := proto.Marshal(&pb.RangeRequest{Key: []byte(key)})
	if err != nil {
		t.Fatal(err)
	}
	written := new(atomic.Int32)
	dialer := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", m.Client)
		if err != nil {
			return nil, err
		}
		return countingConn{conn, request, written}, nil
	})
	c, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{m.Client},
		DialOptions: []grpc.DialOption{dialer},
		Logger:      zap.NewNop(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, written
}

// A leader is stopped (SIGSTOP) while another is elected and takes a write.
// Woken up, it must not answer a read from before.
func TestStaleReadFromPausedLeader(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	old := leader(t, ms)
	put(t, dial(t, ms...), "k", "old")
	others := ms[:0:0]
	for _, m := range ms {
		if m != old {
			others = append(others, m)
		}
	}
	first, reads := dialCounting(t, old, "k")
	if got := get(t, first, "k"); got != "old" { // the connection is up
		t.Fatalf("got %q", got)
	}
	old.Signal(syscall.SIGSTOP)
	leader(t, others)
	put(t, dial(t, others...), "k", "new")
	before := reads.Load()
	answer := make(chan string, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		r, err := first.Get(ctx, "k") // waits in the stopped process's socket
		switch {
		case err != nil:
			answer <- "error: " + err.Error()
		case len(r.Kvs) == 0:
			answer <- "nothing"
		default:
			answer <- string(r.Kvs[0].Value)
		}
	}()
	eventually(t, "the read is in the old leader's socket", func() bool { return reads.Load() > before })
	old.Signal(syscall.SIGCONT)
	if got := <-answer; got != "new" && !strings.HasPrefix(got, "error: ") {
		t.Fatalf("the old leader answered %q", got)
	}
	if got := get(t, first, "k"); got != "new" {
		t.Fatalf("asked again, the old leader answered %q", got)
	}
}
