package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
)

// asEtcd starts m with etcd's flags. The arguments become --initial-cluster-state and
// --initial-cluster.
func (m *member) asEtcd(state string, all ...*member) {
	m.t.Helper()
	m.startWithEtcdFlags("--initial-cluster="+initialCluster(all...), "--initial-cluster-state="+state)
}

func initialCluster(all ...*member) string {
	var list []string
	for _, m := range all {
		list = append(list, m.Name+"=http://"+m.Peer)
	}
	return strings.Join(list, ",")
}

func named(t *testing.T, n int) (ms []*member) {
	for i := range n {
		ms = append(ms, newMember(t, fmt.Sprint("n", i+1)))
	}
	return ms
}

// An added fourth member joins, and so does a wiped member with either value of --initial-cluster-state.
func TestListedMembersJoin(t *testing.T) {
	t.Parallel()
	ms := named(t, 4)
	three := ms[:3]
	for _, m := range three {
		m.asEtcd("new", three...)
	}
	ready(t, three...)
	c := dial(t, three...)
	fill(t, c, "a", 5)
	added := ask(t, "a fourth is added", func(ctx context.Context) (*clientv3.MemberAddResponse, error) {
		r, err := c.MemberAdd(ctx, []string{"http://" + ms[3].Peer})
		if errors.Is(err, rpctypes.ErrPeerURLExist) { // the first answer was lost
			return &clientv3.MemberAddResponse{Member: listed(t, c, ms[3])}, nil
		}
		return r, err
	}).Member
	ms[3].asEtcd("existing", ms...)
	ready(t, ms...)
	if x := listed(t, c, ms[3]); x == nil || x.ID != added.ID || x.Name != "n4" {
		t.Errorf("added as %v, listed as %v", added, x)
	}
	for i, state := range []string{"existing", "new"} {
		old, err := ms[i].status()
		if err != nil {
			t.Fatal(err)
		}
		ms[i].Kill()
		ms[i].wipe()
		ms[i].asEtcd(state, three...)
		ready(t, ms...)
		full(t, dial(t, ms[i]), "a", 5)
		eventually(t, ms[i].Name+" has taken the place of the one that it was", func() bool {
			s, err := ms[3].status()
			_, stillListed := s.Member(old.Self.ID)
			return err == nil && !stillListed && len(s.Members) == len(ms)
		})
		voters(t, ms[3], len(ms)) // with etcd's flags, all members vote
	}
}

// An added node that reaches no member never founds a cluster, and joins when the members
// are back.
func TestFourthFoundsNothingAlone(t *testing.T) {
	depth.Slow(t)
	t.Parallel()
	for _, state := range []string{"existing", "new"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			ms := named(t, 4)
			three, fourth := ms[:3], ms[3]
			for _, m := range three {
				m.asEtcd("new", three...)
			}
			id := ready(t, three...)
			succeeds(t, three[0], "approve", fourth.Peer)
			for _, m := range three {
				m.Kill()
			}
			fourth.asEtcd(state, ms...)
			unavailable(t, fourth)
			if s, err := fourth.status(); err != nil || s.Stage == "member" {
				t.Fatalf("with nobody there: %+v, %v", s, err)
			}
			for _, m := range three {
				m.asEtcd("existing", three...)
			}
			if got := ready(t, ms...); got != id {
				t.Errorf("joined %s, not %s", got, id)
			}
		})
	}
}

// A new node with the state "existing" and no other member in --initial-cluster refuses to
// start: it might be a sole member that lost its disk. With its data directory intact, the
// node starts.
func TestExistingClusterOfOne(t *testing.T) {
	t.Parallel()
	m := newMember(t, "n1")
	m.asEtcd("existing", m)
	if code := m.exit(); code != 2 || !strings.Contains(m.Output(), "there is nobody to join") || strings.Contains(m.Output(), "--seeds") {
		t.Fatalf("exit %d, %s", code, m.Output())
	}
	if _, err := os.Stat(m.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("it left something in %s: %v", m.Dir, err)
	}
	m.asEtcd("new", m)
	id := ready(t, m)
	fill(t, dial(t, m), "a", 1)
	m.term()
	m.asEtcd("existing", m)
	if got := ready(t, m); got != id {
		t.Errorf("in cluster %s, not %s", got, id)
	}
	full(t, dial(t, m), "a", 1)
	m.Kill()
	m.wipe()
	if err := os.Mkdir(m.Dir, 0o700); err != nil { // as a volume that is mounted
		t.Fatal(err)
	}
	m.asEtcd("existing", m)
	if code := m.exit(); code != 2 {
		t.Errorf("with an empty directory: exit %d, %s", code, m.Output())
	}
}

// muster's join-only setting can be combined with etcd's flags, so that a node never founds
// a cluster.
func TestJoinOnlyBesidesEtcdsFlags(t *testing.T) {
	t.Parallel()
	ms := named(t, 3)
	for _, m := range ms {
		m.Env = []string{"MUSTER_JOIN_ONLY=true"}
		m.asEtcd("new", ms...)
	}
	for _, m := range ms {
		eventually(t, m.Name+" waits for a cluster", func() bool { return strings.Contains(m.why(), "no_cluster_found") })
	}
}
