package etcdapi

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
)

// Tools use the first member of the list, or the first that doesn't lead.
func TestMembersThatCannotLeadAreListedLast(t *testing.T) {
	r := newRig(t)
	r.node.status.Members[0].Alias, r.node.status.Members[1].Alias, r.node.status.Members[2].Alias = 103, 102, 101
	for _, m := range []cluster.Member{
		{ID: 4, Role: cluster.Voter, NodeRole: cluster.Witness},
		{ID: 5, Alias: 50, Role: cluster.Learner, NodeRole: cluster.Witness, Wanted: cluster.Voter},
		{ID: 6, Role: cluster.Learner, NodeRole: cluster.ReadReplica},
		{ID: 7, Role: cluster.Learner},
	} {
		r.node.status.Members = append(r.node.status.Members, cluster.MemberStatus{Member: m})
	}
	expect := func(call string, members []*pb.Member, want ...uint64) {
		t.Helper()
		var got []uint64
		for _, m := range members {
			got = append(got, m.ID)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s lists %v, want %v", call, got, want)
		}
	}
	c, ctx := r.client(t), testContext(t)
	list, err := c.MemberList(ctx)
	if err != nil {
		t.Fatal(err)
	}
	expect("MemberList", list.Members, 7, 101, 102, 103, 6, 4, 50)

	r.node.behind = true
	added, err := c.MemberAdd(ctx, []string{"http://h8:2380"})
	if err != nil {
		t.Fatal(err)
	}
	expect("MemberAdd", added.Members, 7, 101, 102, 103, added.Member.ID, 6, 4, 50)
}
