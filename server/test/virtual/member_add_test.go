package virtual

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// operator changes the members of a cluster as etcdctl does.
type operator struct {
	t *testing.T
	c *servertest.Cluster
}

func withOperator(t *testing.T, founders int, test func(t *testing.T, o operator, hosts []*servertest.Host)) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) { test(t, operator{t, c}, c.Found(founders, nil)) })
}

func (o operator) leader() (h *servertest.Host) {
	o.t.Helper()
	eventually.NoError(o.t, "a member leads", func() error {
		if h = o.c.Leader(); h == nil {
			return fmt.Errorf("%d members run", len(o.c.Running()))
		}
		return nil
	})
	return h
}

func (o operator) api() pb.ClusterClient { return pb.NewClusterClient(o.leader().Conn()) }

// add calls MemberAdd for a new host, and doesn't start the host.
func (o operator) add(learner bool) (*servertest.Host, uint64) {
	o.t.Helper()
	h := o.c.Add()
	added, err := o.api().MemberAdd(o.t.Context(), &pb.MemberAddRequest{PeerURLs: []string{"http://" + h.PeerAddr()}, IsLearner: learner})
	check(o.t, err)
	return h, added.Member.ID
}

// start starts h, and waits for /readyz.
func (o operator) start(h *servertest.Host) {
	o.t.Helper()
	check(o.t, h.Start())
	eventually.NoError(o.t, h.Name+" is ready", func() error {
		_, err := h.Get(o.t.Context(), "/readyz")
		return err
	})
}

func (o operator) remove(id uint64) {
	o.t.Helper()
	_, err := o.api().MemberRemove(o.t.Context(), &pb.MemberRemoveRequest{ID: id})
	check(o.t, err)
}

// expectVoters checks the number of voters, and that MemberList shows exactly the voters as such.
func (o operator) expectVoters(want int) {
	o.t.Helper()
	list, err := o.api().MemberList(o.t.Context(), &pb.MemberListRequest{Linearizable: true})
	check(o.t, err)
	st, voters := o.leader().Server().Node().Status(), 0
	for _, listed := range list.Members {
		m, started := st.Known(cluster.NodeID(listed.ID))
		if started && listed.IsLearner == (m.Role == cluster.Voter) {
			o.t.Errorf("%s is a %s, and is listed as %v", m.Name, m.Role, listed)
		}
		if m.Role == cluster.Voter {
			voters++
		}
	}
	if voters != want {
		o.t.Fatalf("%d members vote, want %d: %v", voters, want, list.Members)
	}
}

// expectLasting is like expectVoters, and checks again after the planner has had time to undo a change.
func (o operator) expectLasting(voters int) {
	o.t.Helper()
	o.expectVoters(voters)
	time.Sleep(5 * time.Second)
	o.expectVoters(voters)
}

func tryPut(t *testing.T, h *servertest.Host) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	_, err := pb.NewKVClient(h.Conn()).Put(ctx, &pb.PutRequest{Key: []byte("k")})
	return err
}

// An operator who adds a voter expects each write on a majority of all voters, also if their number is even.
func TestAddedMemberVotes(t *testing.T) {
	for _, size := range []int{1, 3, 5} {
		for _, how := range []string{"voter", "learner", "standby"} {
			t.Run(fmt.Sprint(size, " and a ", how), func(t *testing.T) {
				withOperator(t, size, func(t *testing.T, o operator, _ []*servertest.Host) {
					var h *servertest.Host
					var id uint64
					if how == "standby" {
						h = o.c.Add()
					} else {
						h, id = o.add(how == "learner")
					}
					if o.start(h); how != "voter" {
						o.expectLasting(size)
						id = uint64(h.Server().Node().Status().Self.KnownAs())
						promoted, err := pb.NewClusterClient(h.Conn()).MemberPromote(t.Context(), &pb.MemberPromoteRequest{ID: id})
						if check(t, err); slices.ContainsFunc(promoted.Members, (*pb.Member).GetIsLearner) {
							t.Errorf("the response to the promotion lists %v", promoted.Members)
						}
					}
					o.expectLasting(size + 1)

					leader, down := o.leader(), o.c.Followers()[:(size+1)/2]
					for _, f := range down {
						f.Stop()
					}
					if tryPut(t, leader) == nil {
						t.Fatalf("a put succeeded with %d of %d voters stopped", len(down), size+1)
					}
					for _, f := range down {
						check(t, f.Start())
					}
					o.c.WaitReady(o.c.Hosts()...)
					o.expectLasting(size + 1)
					o.remove(id)
					o.expectLasting(size)
				})
			})
		}
	}
}

// A mistyped address must not cost the quorum, as it does in etcd.
func TestAddedMemberThatNeverStartsDoesNotVote(t *testing.T) {
	withOperator(t, 1, func(t *testing.T, o operator, hosts []*servertest.Host) {
		_, id := o.add(false)
		o.expectLasting(1)
		check(t, tryPut(t, hosts[0]))
		o.remove(id)
	})
}

func TestAddedMemberVotesAfterARestartOfTheOthers(t *testing.T) {
	for _, size := range []int{1, 3} {
		withOperator(t, size, func(t *testing.T, o operator, hosts []*servertest.Host) {
			h, _ := o.add(false)
			for _, old := range hosts {
				old.Kill()
			}
			for _, old := range hosts {
				check(t, old.Start())
			}
			o.start(h)
			o.expectLasting(size + 1)
		})
	}
}

// A fourth voter beside a dead one would make the quorum depend on the new member.
func TestAddedMemberReplacesADeadVoter(t *testing.T) {
	for _, order := range []string{"remove first", "add first"} {
		t.Run(order, func(t *testing.T) {
			withOperator(t, 3, func(t *testing.T, o operator, _ []*servertest.Host) {
				dead := o.c.Followers()[0]
				id := uint64(dead.Server().Node().Status().Self.ID)
				dead.Kill()
				time.Sleep(3 * time.Second)
				if order == "remove first" {
					o.remove(id)
				}
				h, _ := o.add(false)
				check(t, h.Start())
				if o.c.WaitReady(h); order == "add first" {
					o.expectLasting(3) // the new member is listed as a learner
					o.remove(id)
				}
				o.start(h)
				o.expectLasting(3)
				check(t, tryPut(t, h))
			})
		})
	}
}

func TestDeadAddedMemberCanBeRemoved(t *testing.T) {
	withOperator(t, 3, func(t *testing.T, o operator, _ []*servertest.Host) {
		h, id := o.add(false)
		o.start(h)
		h.Kill()
		time.Sleep(time.Minute)
		o.expectVoters(4)
		o.remove(id)
		o.expectLasting(3)
	})
}

func TestTargetVotersLimitsAddedMembers(t *testing.T) {
	withOperator(t, 1, func(t *testing.T, o operator, hosts []*servertest.Host) {
		check(t, hosts[0].Server().Node().SetPolicy(t.Context(), map[string]string{"target-voters": "3"}, ""))
		for _, want := range []int{2, 3, 3} {
			h, _ := o.add(false)
			o.start(h)
			o.expectLasting(want)
		}
	})
}

// An approval only lets a node in. Otherwise a cluster with authentication could have no standby.
func TestApprovedMemberStaysOnStandby(t *testing.T) {
	withOperator(t, 3, func(t *testing.T, o operator, hosts []*servertest.Host) {
		check(t, hosts[0].Server().Node().SetPolicy(t.Context(), map[string]string{"join": "approved"}, ""))
		for _, want := range []int{3, 5} {
			h := o.c.Add()
			_, err := hosts[0].Admin().Approve(t.Context(), h.PeerAddr())
			check(t, err)
			o.start(h)
			time.Sleep(5 * time.Second)
			o.expectVoters(want)
		}
		if left := o.leader().Server().Node().Status().Announced; len(left) > 0 {
			t.Errorf("the approvals %v remain", left)
		}
	})
}
