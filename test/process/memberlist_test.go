package process

import (
	"context"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// The test makes the same calls as `etcd-defrag --move-leader`. That tool doesn't defragment the leader if the
// leadership transfer fails.
func TestFirstListedFollowerCanLead(t *testing.T) {
	t.Parallel()
	ms := founders(t, 3)
	startWithWitness(t, ms[0].Program, ms)
	replica := newMember(t, "replica", "--role=replica", "--join-only", "--seeds", ms[0].Peer)
	replica.start()
	ready(t, replica)

	for range 2 {
		old := leader(t, ms[:2])
		c := dial(t, old)
		list := ask(t, "the list", func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.MemberList(ctx) })
		if all := list.Members; len(all[0].ClientURLs) == 0 || all[2].Name != replica.Name || all[3].Name != ms[2].Name {
			t.Fatalf("the member list is %v", all)
		}
		next := list.Members[slices.IndexFunc(list.Members, func(m *pb.Member) bool { return m.Name != old.Name })]
		if _, err := c.MoveLeader(t.Context(), next.ID); err != nil {
			t.Fatalf("move leadership to %s: %v", next.Name, err)
		}
		trio{members: ms}.awaitHealthy(t)
	}
}
