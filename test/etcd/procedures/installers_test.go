package procedures

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// TestInstallers makes the calls with which the installers of Kubernetes manage its etcd.
func TestInstallers(t *testing.T) {
	run(t, []procedure{
		{name: "Cluster API upgrades one member", members: 1, steps: clusterAPIUpgrade(1)},
		{name: "Cluster API upgrades three members", members: 3, steps: clusterAPIUpgrade(2)},
		{name: "kubespray", members: 3, steps: kubespray},
		{name: "k3s", members: 1, steps: k3s},
		{name: "Talos", members: 3, steps: talos},
	})
}

// clusterAPIUpgrade replaces the given number of machines. kubeadm joins each new one. Cluster API
// then checks the health, moves leadership from the old machine to the newest, and removes the old.
func clusterAPIUpgrade(machines int) func(*cluster) {
	return func(c *cluster) {
		all := slices.Clone(c.members)
		all[0].put("key", "first")
		for range machines {
			old := c.leader(all...)
			added := kubeadmJoin(old, c.newMember())
			all = append(all, added)
			checkAsClusterAPI(c, all)
			old.moveLeader(added)
			checkAsClusterAPI(c, all)
			added.remove(old)
			old.awaitExit()
			all = without(all, old)
			checkAsClusterAPI(c, all)
			added.expect("key", "first")
		}
		c.expectCluster(all...)
	}
}

// kubeadmJoin adds a learner, and builds --initial-cluster from the response. It finds the new
// member by its first peer URL.
func kubeadmJoin(through, added *member) *member {
	c := through.c
	var resp *pb.MemberAddResponse
	c.await(added.Name+" is added", func() error {
		return through.call(func(ctx context.Context, api api) (err error) {
			resp, err = api.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{added.PeerURL()}, IsLearner: true})
			return err
		})
	})
	var list []string
	for _, e := range resp.Members {
		if e.PeerURLs[0] == added.PeerURL() {
			if e.Name != "" || !e.IsLearner || e.ID != resp.Member.ID {
				c.Fatalf("the new member is listed as %v", e)
			}
			e.Name = added.Name
		}
		list = append(list, e.Name+"="+e.PeerURLs[0])
	}
	added.initial = []string{"--initial-cluster=" + strings.Join(list, ","), "--initial-cluster-state=existing"}
	added.start()
	through.reconfigure("member", "promote", strconv.FormatUint(resp.Member.ID, 16))
	added.awaitReady()
	return added
}

// checkAsClusterAPI checks that all members report the same cluster, the same members with their
// names, a leader among them, and neither errors nor alarms.
func checkAsClusterAPI(c *cluster, all []*member) {
	c.Helper()
	c.leader(all...)
	first := all[0].status().Header.ClusterId
	for _, m := range all {
		st, list := m.status(), m.list()
		self := slices.IndexFunc(list, func(e *pb.Member) bool { return e.ID == st.Header.MemberId && e.Name == m.Name })
		if self < 0 || len(list) != len(all) || slices.ContainsFunc(list, (*pb.Member).GetIsLearner) ||
			st.Header.ClusterId != first || st.IsLearner || len(st.Errors) > 0 || len(m.alarms()) > 0 {
			c.Fatalf("%s reports %v and lists %v", m.Name, st, list)
		}
	}
}

func (m *member) alarms() (alarms []*pb.AlarmMember) {
	m.c.Helper()
	m.c.await(m.Name+" lists the alarms", func() error {
		return m.call(func(ctx context.Context, api api) error {
			resp, err := api.Alarm(ctx, &pb.AlarmRequest{})
			alarms = resp.GetAlarms()
			return err
		})
	}, m)
	return alarms
}

// kubespray adds a voter, searches the list for its address, and checks the health of all endpoints.
// Later it removes a member, which it finds in the same way.
func kubespray(c *cluster) {
	m1, added := c.members[0], c.newMember()
	m1.add(added)
	added.initial = []string{initialCluster(c.members...), "--initial-cluster-state=existing"}
	search := func(m *member) (id string) {
		for line := range strings.Lines(m1.ctl("member", "list")) {
			if strings.Contains(line, m.Peer) {
				id, _, _ = strings.Cut(line, ",")
			}
		}
		return strings.TrimSpace(id)
	}
	if search(added) == "" {
		c.Fatal("the added member is not listed")
	}
	c.startAll(added)
	m1.ctl("endpoint", "--cluster", "status")
	m1.ctl("endpoint", "--cluster", "health")
	c.leader(c.members...).moveLeader(added)

	gone, killed := c.members[1], c.members[2]
	m1.reconfigure("member", "remove", search(gone))
	killed.Kill() // the three that are left all have a vote
	m1.put("key", "value")
}

// k3s joins each server as a learner. The server whose member leads promotes the learners, and
// watches their progress meanwhile. A server that is deleted removes its own member.
func k3s(c *cluster) {
	m1 := c.members[0]
	for range 2 {
		added := c.newMember()
		m1.add(added, "--learner")
		added.start()
		c.await(added.Name+" is a learner that makes progress", func() error {
			if st, e := added.status(), m1.entry(added); !st.IsLearner || st.RaftAppliedIndex == 0 || len(e.ClientURLs) == 0 {
				return fmt.Errorf("it reports %v, and is listed as %v", st, e)
			}
			return nil
		})
		if e := m1.entry(added); !e.IsLearner || e.Name != added.Name || e.ID != added.status().Header.MemberId {
			c.Fatalf("%s is listed as %v", added.Name, e)
		}
		c.leader(m1).reconfigure("member", "promote", m1.idOf(added))
		added.awaitReady()
		added.ctl("defrag")
		added.ctl("alarm", "disarm")
	}
	c.members[2].removeSelf()
	c.expectCluster(c.members[:2]...)
}

// talos resets a machine that leads, and joins it again under the same name. The machine first
// gives leadership to the first other member of the list. It takes its own ID from a response header.
func talos(c *cluster) {
	m := c.leader(c.members...)
	rest := without(c.members, m)
	var self uint64
	c.check(m.call(func(ctx context.Context, api api) error {
		resp, err := api.Alarm(ctx, &pb.AlarmRequest{})
		if err != nil {
			return err
		}
		self = resp.Header.MemberId
		for _, e := range m.list() {
			if e.ID != self {
				_, err = api.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: e.ID})
				return err
			}
		}
		return errors.New("no other member is listed")
	}))
	if id := strconv.FormatUint(self, 16); id != m.idOf(m) {
		c.Fatalf("the header has the ID %s, and the list %s", id, m.idOf(m))
	}
	c.leader(rest...)
	m.removeSelf()
	m.wipe()
	rest[0].joinAsLearner(m)
	c.expectCluster(c.members...)
	c.leader(c.members...).moveLeader(m)
}
