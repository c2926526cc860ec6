package process

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/admin"
	"github.com/musterhq/muster/internal/adminapi"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testcert"
)

// The members move from http to https one at a time, each in another of the ways that etcd's guides describe.
func TestPeerURLsMoveFromHTTPToHTTPS(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	ca, ms := testcert.New(t, "ca"), named(t, 3)
	for _, m := range ms {
		m.asEtcd("new", ms...)
	}
	ready(t, ms...)
	c, initial := dial(t, ms...), initialCluster(ms...)
	put(t, c, "before", "v")
	update := func(m *member, url string) {
		id := listed(t, c, m).ID
		ask(t, "the URL is updated", func(ctx context.Context) (*clientv3.MemberUpdateResponse, error) {
			return c.MemberUpdate(ctx, id, []string{url})
		})
		list := ask(t, "the members are listed", func(ctx context.Context) (*clientv3.MemberListResponse, error) {
			return c.MemberList(ctx)
		})
		for _, x := range list.Members {
			if x.ID == id && !slices.Equal(x.PeerURLs, []string{url}) {
				t.Errorf("%s is listed with %v, want %s", m.Name, x.PeerURLs, url)
			}
		}
	}
	restart := func(m *member, listen string) {
		p := ca.Issue(m.Name, -time.Hour, time.Hour)
		m.term()
		m.run("serve", "--etcd-flags", "--name="+m.Name, "--data-dir="+m.Dir, "--listen-client-urls=http://"+m.Client,
			"--listen-peer-urls="+listen, "--initial-advertise-peer-urls=https://"+m.Peer,
			"--initial-cluster="+strings.ReplaceAll(initial, "http:", "https:"),
			"--peer-cert-file="+p.Cert, "--peer-key-file="+p.Key, "--peer-trusted-ca-file="+ca.File, "--peer-client-cert-auth")
		ready(t, ms...)
		put(t, dial(t, m), m.Name, "v")
	}
	peers := func(mode, text string) {
		eventually(t, "the status says "+text, func() bool {
			var s admin.ClusterStatus
			err := ms[0].get("/v1/status?cluster=1", &s)
			return err == nil && s.Protection.Peers.Mode == mode && strings.Contains(s.Protection.Peers.Text, text)
		})
	}

	update(ms[0], "https://"+ms[0].Peer) // first the update, then the restart
	restart(ms[0], "https://"+ms[0].Peer)
	peers(adminapi.ModeMixed, "n1: moving to TLS")

	restart(ms[1], "https://"+ms[1].Peer) // the other order
	update(ms[1], "https://"+ms[1].Peer)

	old, next := ms[2].Peer, newMember(t, "unused").Peer // another port, beside the old one
	update(ms[2], "https://"+next)
	ms[2].Peer = next
	restart(ms[2], "http://"+old+",https://"+next)
	peers(adminapi.ModeFiles, "mutual TLS")

	ms[0].term()
	ms[0].asEtcd("existing", ms...)
	eventually(t, "plain text is refused", func() bool { return strings.Contains(ms[0].why(), "tls_expected") })
}
