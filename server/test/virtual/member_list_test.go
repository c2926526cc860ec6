package virtual

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// Tools count the members that are no learners to find the quorum, and transfer leadership to them.
func TestReadReplicaThatWasAddedAsAVoterIsListedAsALearner(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		leader, _, witness := foundWithWitness(c, nil)
		ctx, api, replica := t.Context(), pb.NewClusterClient(leader.Conn()), c.Add()
		replica.Config.Node.Role = cluster.ReadReplica
		_, err := api.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://" + replica.PeerAddr()}})
		check(t, err)
		check(t, replica.Start())
		c.WaitReady(replica)

		list, err := api.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		check(t, err)
		if ms := list.Members; len(ms) != 4 || ms[2].Name != replica.Name || !ms[2].IsLearner || ms[3].Name != witness.Name {
			t.Errorf("the member list is %v", ms)
		}
		st, err := pb.NewMaintenanceClient(replica.Conn()).Status(ctx, &pb.StatusRequest{})
		if check(t, err); !st.IsLearner {
			t.Errorf("the replica's status is %v", st)
		}
	})
}
