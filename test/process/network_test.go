package process

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

func tryPut(c *clientv3.Client, key, value string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), attempt)
	defer cancel()
	_, err := c.Put(ctx, key, value)
	return err == nil
}

// A snapshot stream that is cut again and again goes on where it stopped, and
// the joiner gets there.
func TestSnapshotStreamCutOrReportLost(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	n1 := newMember(t, "n1", "--single")
	n1.start("--snapshot-send-rate", "4194304")
	ready(t, n1)
	c := dial(t, n1)
	for i := range 64 {
		put(t, c, fmt.Sprint("k", i), randomText(256<<10))
	}
	n2 := newMember(t, "n2", "--join-only", "--seeds", n1.Peer)
	line := newCable(t, n2.Peer)
	n2.Flags = append(n2.Flags, "--peer-advertise", line.addr)
	n2.start()
	for range 4 {
		before := strings.Count(n2.Output(), "snapshot at index")
		eventually(t, "the snapshot makes progress", func() bool {

			// On a busy machine the transfer may end before the last cut.
			return strings.Count(n2.Output(), "snapshot at index") > before || strings.Contains(n2.Output(), "installed the snapshot")

		})
		line.cut()
	}
	ready(t, n2)
	same(t, n1, n2)
	if got := get(t, dial(t, n2), "k63"); len(got) != 256<<10 {
		t.Fatalf("k63 has %d bytes", len(got))
	}
}

// randomText returns incompressible text.
func randomText(n int) string {
	f, err := os.Open("/dev/urandom")
	if err != nil {
		panic(err)
	}
	defer f.Close()
	b := make([]byte, n)
	if _, err := io.ReadFull(f, b); err != nil {
		panic(err)
	}
	return string(b)
}

// lan is a bridge with one network namespace for each member. Its names and
// its network are its own: other tests, of other processes too, may run at the
// same time.
type lan struct {
	t   *testing.T
	id  string
	net string // the first three bytes of its addresses
	n   int
}

// lans counts the lan values that this process has created.
var lans atomic.Int32

func newLAN(t *testing.T) *lan {
	needRoot(t, "ip")
	n := (os.Getpid()*4 + int(lans.Add(1))%4) % 20000
	l := &lan{t: t, id: fmt.Sprintf("mu%d", n), net: fmt.Sprintf("10.%d.%d", 50+n/100, n%100)}
	run(t, "ip", "link", "add", l.id, "type", "bridge")
	t.Cleanup(func() { run(t, "ip", "link", "del", l.id) })
	run(t, "ip", "addr", "add", l.addr(254)+"/24", "dev", l.id)
	run(t, "ip", "link", "set", l.id, "up")
	return l
}

// member is like node, but the member may run without credentials.
func (l *lan) member(args ...string) *member {
	return l.node(append(args, "--allow-unauthenticated")...)
}

// node makes a namespace and a member that will run in it.
func (l *lan) node(args ...string) *member {
	l.n++
	ns, addr, link := l.ns(l.n), l.addr(l.n), l.link(l.n)
	run(l.t, "ip", "netns", "add", ns)
	l.t.Cleanup(func() { run(l.t, "ip", "netns", "del", ns) })
	run(l.t, "ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", ns)
	l.t.Cleanup(func() { run(l.t, "ip", "link", "del", link) }) // a namespace lives on as long as a socket in it
	run(l.t, "ip", "link", "set", link, "master", l.id, "up")
	run(l.t, "ip", "-n", ns, "addr", "add", addr+"/24", "dev", "eth0")
	run(l.t, "ip", "-n", ns, "link", "set", "eth0", "up")
	run(l.t, "ip", "-n", ns, "link", "set", "lo", "up")
	m := newMember(l.t, fmt.Sprint("n", l.n), args...)
	m.Client, m.Peer = addr+":2379", addr+":2380"
	m.Prefix = []string{"ip", "netns", "exec", ns}
	return m
}

func (l *lan) addr(n int) string { return fmt.Sprintf("%s.%d", l.net, n) }

func (l *lan) link(n int) string { return fmt.Sprintf("%sv%d", l.id, n) }

// isolate disconnects member n from the bridge, so that neither peers nor clients reach it.
func (l *lan) isolate(n int) { run(l.t, "ip", "link", "set", l.link(n), "nomaster") }

func (l *lan) heal(n int) { run(l.t, "ip", "link", "set", l.link(n), "master", l.id) }

// While one founder is cut off nothing forms, on either side; healing gives
// one cluster.
func TestMinorityPartitionDuringFormation(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	l := newLAN(t)
	third := l.addr(3) + ":2380"
	seeds := fmt.Sprintf("%s:2380,%s:2380,%s", l.addr(1), l.addr(2), third)
	var ms []*member
	for range 3 {
		ms = append(ms, l.member("--seeds", seeds))
	}
	l.isolate(3)
	for _, m := range ms {
		m.start()
	}
	for _, m := range ms[:2] {
		eventually(t, m.Name+" says that it waits for the third", func() bool {
			return strings.Contains(m.why(), third)
		})
	}
	time.Sleep(3 * time.Second) // three election timeouts in which nothing may form
	for _, m := range ms[:2] {
		if s, err := m.status(); err != nil || s.Stage == "member" {
			t.Fatalf("%s: stage %q, %v", m.Name, s.Stage, err)
		}
	}
	l.heal(3)
	ready(t, ms...)

	// And a leader that is cut off from a formed cluster does not stop it.
	lead := leader(t, ms)
	for i, m := range ms {
		if m == lead {
			l.isolate(i + 1)
			defer l.heal(i + 1)
		}
	}
	var rest []*member
	for _, m := range ms {
		if m != lead {
			rest = append(rest, m)
		}
	}
	c := dial(t, rest...)
	eventually(t, "the others go on", func() bool { return tryPut(c, "a", "b") })
}
