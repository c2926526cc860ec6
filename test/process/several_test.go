package process

import (
	"context"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// A member listens on several client and peer addresses, and MemberList shows all its
// client addresses. The list is updated when the member restarts with different addresses.
func TestSeveralAddresses(t *testing.T) {
	t.Parallel()
	more := loopback.Addrs(t, 3)
	first, second := newMember(t, "n1"), newMember(t, "n2")
	own := first.Peer
	first.Peer += "," + more[0]
	first.Flags = []string{"--single", "--advertise", first.Client + "," + more[1]}
	client := first.Client
	first.Client += "," + more[1]
	first.start()
	first.Client = client
	second.Flags = []string{"--join-only", "--seeds", more[0]}
	second.start()
	ready(t, first, second)
	c := dial(t, &member{Member: &testproc.Member{Client: more[1]}}) // of the second it takes no note: a learner
	urls := func(want ...string) func() bool {
		return func() bool {
			all := ask(t, "the list", func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.MemberList(ctx) }).Members
			for _, m := range all {
				if m.Name == "n1" {
					return slices.Equal(m.ClientURLs, want) && slices.Equal(m.PeerURLs, []string{"http://" + own})
				}
			}
			return false
		}
	}
	eventually(t, "all are told", urls("http://"+client, "http://"+more[1]))
	if err := c.Sync(t.Context()); err != nil || !slices.Equal(c.Endpoints(), []string{"http://" + client, "http://" + more[1]}) {
		t.Errorf("clients go to %s, %v", c.Endpoints(), err)
	}
	first.term()
	first.Flags = []string{"--advertise", client + "," + more[2]}
	first.Client = client + "," + more[2]
	first.start()
	first.Client = client
	ready(t, first)
	c = dial(t, first)
	eventually(t, "the new ones are told", urls("http://"+client, "http://"+more[2]))
}
