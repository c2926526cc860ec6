package process

import (
	"context"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// kops starts its nodes with the state new, and restarts them with existing. A later node is announced by its host
// name, and started with its IP address.
func TestNewThenExisting(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ms := named(t, 4)
	three, late := ms[:3], ms[3]
	for _, m := range three[:2] {
		m.asEtcd("new", three...)
		says(t, "seed_unreachable", m)
		m.Kill()
	}
	for _, m := range three {
		m.asEtcd("existing", three...)
	}
	id := ready(t, three...)

	c, url := dial(t, three...), "http://"+strings.Replace(late.Peer, "127.0.0.1", "localhost", 1)
	added := ask(t, "it is announced", func(ctx context.Context) (*clientv3.MemberAddResponse, error) {
		return c.MemberAdd(ctx, []string{url})
	}).Member
	late.asEtcd("existing", ms...)
	if got := ready(t, late); got != id {
		t.Fatalf("%s is in cluster %s, not %s", late.Name, got, id)
	}
	eventually(t, "it has the announced ID", func() bool { return listed(t, c, late).GetID() == added.ID })
}
