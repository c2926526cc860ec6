package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testcert"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// ask calls f until it succeeds, and returns its result.
func ask[T any](t *testing.T, what string, f func(context.Context) (T, error)) (out T) {
	t.Helper()
	eventually(t, what, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), attempt)
		defer cancel()
		var err error
		if out, err = f(ctx); err != nil {
			t.Logf("%s: %v", what, err)
		}
		return err == nil
	})
	return out
}

// listed returns the entry of MemberList that has m's peer URL, or nil.
func listed(t *testing.T, c *clientv3.Client, m *member) *pb.Member {
	t.Helper()
	all := ask(t, "the list of members", func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.MemberList(ctx) }).Members
	if !slices.IsSortedFunc(all, func(a, b *pb.Member) int { return cmp.Compare(a.ID, b.ID) }) {
		t.Errorf("not in the order of IDs: %v", all)
	}
	for _, x := range all {
		if slices.Equal(x.PeerURLs, []string{"http://" + m.Peer}) {
			return x
		}
	}
	return nil
}

// addAsKubeadm adds m to the cluster of ms as kubeadm does: it adds m as a learner, starts
// it, and retries the promotion until m is no longer a learner. The callback runs between
// the start and the promotion. The result is m's ID.
func addAsKubeadm(t *testing.T, c *clientv3.Client, ms []*member, m *member, between func()) uint64 {
	t.Helper()
	var id uint64
	eventually(t, m.Name+" is added", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), attempt)
		defer cancel()
		got, err := c.MemberAddAsLearner(ctx, []string{"http://" + m.Peer})
		switch {
		case err == nil:
			id = got.Member.ID
		case errors.Is(err, rpctypes.ErrPeerURLExist): // the first answer was lost
			id = listed(t, c, m).ID
		}
		return id != 0
	})
	if x := listed(t, c, m); x == nil || x.ID != id || x.Name != "" || !x.IsLearner || len(x.ClientURLs) != 0 {
		t.Fatalf("announced, it is listed as %v", x)
	}
	seeds := []string{m.Peer}
	for _, o := range ms {
		seeds = append(seeds, o.Peer) // as ETCD_INITIAL_CLUSTER has it
	}
	m.Flags = []string{"--seeds", strings.Join(seeds, ",")}
	m.start()
	between()
	eventually(t, m.Name+" is promoted", func() bool {
		x := listed(t, c, m)
		if x == nil || x.ID != id {
			t.Fatalf("%s is listed as %v, not as %x", m.Name, x, id)
		}
		if !x.IsLearner {
			return true
		}
		ctx, cancel := context.WithTimeout(t.Context(), attempt)
		defer cancel()
		_, err := c.MemberPromote(ctx, id)
		return err == nil
	})
	if x := listed(t, c, m); x.IsLearner || x.ID != id || x.Name != m.Name {
		t.Fatalf("promoted, it is listed as %v", x)
	}
	return id
}

// A cluster grows from one member to four as under kubeadm, and loses its leader while the
// last member joins. All four vote. etcd clients see the
// IDs that MemberAdd returned, even after a restart.
func TestAddAsKubeadm(t *testing.T) {
	t.Parallel()
	first := startSingle(t, "n1")
	ready(t, first)
	ms := []*member{first}
	c := dial(t, first)
	ids := map[string]uint64{}
	for i := 2; i <= 4; i++ {
		m := newMember(t, fmt.Sprint("n", i))
		ids[m.Name] = addAsKubeadm(t, c, ms, m, func() {
			if i == 4 {
				l := leader(t, ms)
				l.Kill()
				l.start()
			}
		})
		ms = append(ms, m)
		c = dial(t, ms...)
	}
	voters(t, first, 4)
	for _, m := range ms {
		m.term()
	}
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	for _, m := range ms[1:] {
		own := dial(t, m)
		get(t, own, "any") // Status does not wait until the member has applied its log
		st := ask(t, "its status", func(ctx context.Context) (*clientv3.StatusResponse, error) { return own.Status(ctx, m.Client) })
		if x := listed(t, own, m); x == nil || x.ID != ids[m.Name] || x.IsLearner || st.Header.MemberId != ids[m.Name] || st.IsLearner {
			t.Errorf("%s was added as %x, is listed as %v, and calls itself %x", m.Name, ids[m.Name], x, st.Header.MemberId)
		}
	}
	gone := ms[3]
	c = dial(t, ms[:3]...) // the removed member may end before it responds
	left := ask(t, "it is removed", func(ctx context.Context) (*clientv3.MemberRemoveResponse, error) {
		return c.MemberRemove(ctx, ids[gone.Name])
	})
	if code := gone.exit(); code != 3 || len(left.Members) != 3 {
		t.Errorf("exit %d; left: %v", code, left.Members)
	}
	ctx, cancel := context.WithTimeout(t.Context(), attempt)
	defer cancel()
	if _, err := c.MemberRemove(ctx, ids[gone.Name]); !errors.Is(err, rpctypes.ErrMemberNotFound) {
		t.Errorf("again: %v", err)
	}
}

// With TLS between members, MemberList must show https peer URLs, because kubeadm looks for
// its own URL in the list.
func TestPeerURLsSayTLS(t *testing.T) {
	t.Parallel()
	ca := testcert.New(t, "ca")
	first, m := newMember(t, "n1", "--single"), newMember(t, "n2")
	first.certify(ca)
	first.start()
	ready(t, first)
	c, url := dial(t, first), []string{"https://" + m.Peer}
	added := ask(t, "it is announced", func(ctx context.Context) (*clientv3.MemberAddResponse, error) { return c.MemberAdd(ctx, url) }).Member
	m.Flags = []string{"--join-only", "--seeds", first.Peer}
	m.certify(ca)
	m.start()
	ready(t, m)
	all := ask(t, "the list", func(ctx context.Context) (*clientv3.MemberListResponse, error) { return c.MemberList(ctx) }).Members
	for _, x := range all {
		if want := "https://" + first.Peer; x.ID == added.ID && (!slices.Equal(x.PeerURLs, url) || x.Name != "n2") || x.Name == "n1" && x.PeerURLs[0] != want {
			t.Errorf("listed as %v", x)
		}
	}
}

// A member that is added as a voter needs no promotion. MemberUpdate can correct the peer
// URL before the member joins, and can set the listed URL before a member moves.
func TestMemberAddUpdateMove(t *testing.T) {
	t.Parallel()
	ms := formed(t)
	c := dial(t, ms...)
	m := newMember(t, "n4", "--join-only", "--seeds", ms[0].Peer)
	added := ask(t, "it is announced", func(ctx context.Context) (*clientv3.MemberAddResponse, error) {
		return c.MemberAdd(ctx, []string{"http://127.0.0.1:1"})
	}).Member
	ask(t, "its address is corrected", func(ctx context.Context) (*clientv3.MemberUpdateResponse, error) {
		return c.MemberUpdate(ctx, added.ID, []string{"http://" + m.Peer})
	})
	m.start()
	ready(t, m)
	eventually(t, "it has come", func() bool {
		x := listed(t, c, m)
		return x != nil && x.ID == added.ID && x.Name == "n4" && !x.IsLearner
	})
	eventually(t, "the leader no longer waits for it", func() bool { return !strings.Contains(leader(t, ms).why(), "announced") })

	voter := follower(ms, leader(t, ms))
	was := listed(t, c, voter)
	moved := &member{Member: &testproc.Member{Peer: loopback.Addrs(t, 1)[0]}}
	ctx, cancel := context.WithTimeout(t.Context(), attempt)
	defer cancel()
	if _, err := c.MemberUpdate(ctx, was.ID, []string{"http://" + m.Peer}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
		t.Errorf("to another's address: %v", err)
	}
	ask(t, "it is to move", func(ctx context.Context) (*clientv3.MemberUpdateResponse, error) {
		return c.MemberUpdate(ctx, was.ID, []string{"http://" + moved.Peer})
	})
	if x := listed(t, c, moved); x == nil || x.ID != was.ID {
		t.Errorf("before it moves it is listed as %v", x)
	}
	voter.term()
	voter.Peer = moved.Peer
	voter.start()
	ready(t, voter)
	eventually(t, "it is there", func() bool {
		s, err := ms[2].status()
		return err == nil && slices.ContainsFunc(s.Members, func(x cluster.MemberStatus) bool { return x.PeerAddr == moved.Peer && x.MovesTo == "" })
	})
	fill(t, dial(t, voter), "a", 5)
}
