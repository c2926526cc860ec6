package process

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// Two of three voters are lost. The third has missed writes that a read replica has, and both have missed later ones.
// One command re-forms the cluster from the replica, and no process is stopped or started for that.
func TestRecoverQuorum(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := formed(t)
	replica := newMember(t, "replica", "--join-only", "--role", "replica", "--seeds", ms[0].Peer)
	replica.start()
	ready(t, replica)
	behind := ms[2]
	behind.Kill()
	c := dial(t, ms[0], ms[1])
	fill(t, c, "kept", 20)
	same(t, ms[0], replica)
	replica.Kill()
	fill(t, c, "lost", 20)
	seen, err := c.Get(t.Context(), "any")
	if err != nil {
		t.Fatal(err)
	}
	ms[0].Kill()
	ms[1].Kill()
	behind.start()
	replica.start()

	eventually(t, "why names the command", func() bool { return strings.Contains(behind.why(), "muster recover quorum") })
	eventually(t, "the replica responds", func() bool { _, err := replica.status(); return err == nil })
	out, code := muster(t, "recover", "quorum", "--endpoint", behind.Client, "--cluster", "muster")
	if code != 0 || !strings.Contains(out, "re-formed from replica") || !strings.Contains(out, "Could not ask "+ms[0].Name) {
		t.Fatalf("code %d\n%s", code, out)
	}
	eventually(t, "the other survivor has joined", func() bool { s, _ := behind.status(); return s.Generation == 1 })
	ready(t, replica, behind)
	c = dial(t, behind)
	full(t, c, "kept", 20)
	fill(t, c, "new", 25)
	r := <-c.Watch(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(seen.Header.Revision+1))
	if !errors.Is(r.Err(), rpctypes.ErrCompacted) {
		t.Errorf("the resumed watch got %d events, and the error %v", len(r.Events), r.Err())
	}

	ms[0].start() // it has the last copy of the lost writes
	if code := ms[0].exit(); code != exitData {
		t.Errorf("a member with more data: exit code %d", code)
	}
}
