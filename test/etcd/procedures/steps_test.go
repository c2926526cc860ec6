package procedures

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// This file has the steps that procedures share. Changes are made with etcdctl. Polling uses
// gRPC, because starting etcdctl costs too much for that.

// api has the services of one member.
type api struct {
	pb.KVClient
	pb.ClusterClient
	pb.MaintenanceClient
}

func (a api) read(ctx context.Context) error {
	_, err := a.Range(ctx, &pb.RangeRequest{Key: []byte("ready")})
	return err
}

// call calls f with a new connection to the member, and a context that ends after ten seconds.
func (m *member) call(f func(context.Context, api) error) error {
	conn, err := m.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(m.c.Context(), 10*time.Second)
	defer cancel()
	return f(ctx, api{pb.NewKVClient(conn), pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn)})
}

// status returns the member's response to Status, as soon as it gives one.
func (m *member) status() (st *pb.StatusResponse) {
	m.c.Helper()
	m.c.await(m.Name+" reports its status", func() error {
		return m.call(func(ctx context.Context, api api) (err error) {
			st, err = api.Status(ctx, &pb.StatusRequest{})
			return err
		})
	}, m)
	return st
}

// list returns the members of the cluster by a linearizable request to m.
func (m *member) list() (list []*pb.Member) {
	m.c.Helper()
	m.c.await(m.Name+" lists the members", func() error {
		return m.call(func(ctx context.Context, api api) error {
			resp, err := api.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
			list = resp.GetMembers()
			return err
		})
	}, m)
	return list
}

// entry returns the entry with the peer URL of other in the member list of m, or nil.
func (m *member) entry(other *member) *pb.Member {
	m.c.Helper()
	for _, e := range m.list() {
		if slices.Contains(e.PeerURLs, other.PeerURL()) {
			return e
		}
	}
	return nil
}

// idOf returns the ID of other in the member list of m, as etcdctl takes it.
func (m *member) idOf(other *member) string {
	m.c.Helper()
	e := m.entry(other)
	if e == nil {
		m.c.Fatalf("%s does not list %s: %v", m.Name, other.PeerURL(), m.list())
	}
	return strconv.FormatUint(e.ID, 16)
}

// leader waits until the given members agree that one of them leads, and returns that member.
func (c *cluster) leader(among ...*member) (leader *member) {
	c.Helper()
	c.await("the members agree on a leader", func() error {
		leader = nil
		var id uint64
		for i, m := range among {
			st := m.status()
			if i > 0 && st.Leader != id {
				return fmt.Errorf("%s follows %x, and %s follows %x", among[0].Name, id, m.Name, st.Leader)
			}
			if id = st.Leader; id == st.Header.MemberId {
				leader = m
			}
		}
		if leader == nil {
			return fmt.Errorf("the leader is %x", id)
		}
		return nil
	})
	return leader
}

// without returns the members of all other than those given.
func without(all []*member, others ...*member) []*member {
	return slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return slices.Contains(others, m) })
}

// reconfigure is like ctl, but repeats the command after the two refusals that every tool
// must expect of etcd: the members have not been connected for five seconds, or a learner has
// not caught up.
func (m *member) reconfigure(args ...string) (out string) {
	m.c.Helper()
	temporary := regexp.MustCompile(`etcdserver: (unhealthy cluster|can only promote a learner member which is in sync)`)
	m.c.await("etcdctl "+strings.Join(args, " ")+" succeeds", func() (err error) {
		if out, err = m.tryCtl(args...); err != nil && !temporary.MatchString(err.Error()) {
			m.c.Fatal(err)
		}
		if err != nil {
			time.Sleep(250 * time.Millisecond) // each attempt starts a process
		}
		return err
	})
	return out
}

// awaitClusterVersion waits until a new etcd has decided its cluster's version. A second voter that is
// added before that can't join, and the first member can't decide without it.
func (m *member) awaitClusterVersion() {
	m.c.Helper()
	m.c.await(m.Name+" has a cluster version", func() error {
		resp, err := http.Get(m.ClientURL() + "/version")
		if err != nil {
			return nil // the port needs TLS, or is a Unix socket
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); strings.Contains(string(body), `"etcdcluster":"not_decided"`) {
			return errors.New("the version is not decided")
		}
		return nil
	}, m)
}

// add runs `etcdctl member add` on m with the given flags, and sets the initial flags of added
// to what etcdctl prints. It does not start added.
func (m *member) add(added *member, flags ...string) {
	m.c.Helper()
	m.awaitClusterVersion()
	out := m.reconfigure(slices.Concat([]string{"member", "add", added.Name, "--peer-urls=" + added.PeerURL()}, flags)...)
	added.initial = nil
	for _, v := range regexp.MustCompile(`(?m)^ETCD_(INITIAL_CLUSTER\w*)="(.*)"$`).FindAllStringSubmatch(out, -1) {
		added.initial = append(added.initial, "--"+strings.ReplaceAll(strings.ToLower(v[1]), "_", "-")+"="+v[2])
	}
	if len(added.initial) != 2 {
		m.c.Fatalf("member add printed:\n%s", out)
	}
}

// join adds a member as a voter through m, starts it, and waits until it is ready.
func (m *member) join(added *member) *member {
	m.c.Helper()
	m.add(added)
	m.c.startAll(added)
	return added
}

// joinAsLearner adds a member as a learner through m, starts it, promotes it, and waits until
// it is ready.
func (m *member) joinAsLearner(added *member) *member {
	m.c.Helper()
	m.add(added, "--learner")
	added.start()
	m.reconfigure("member", "promote", m.idOf(added))
	added.awaitReady()
	return added
}

// remove runs `etcdctl member remove` on m.
func (m *member) remove(removed *member) {
	m.c.Helper()
	m.reconfigure("member", "remove", m.idOf(removed))
}

// put writes a key through m. It repeats the write if a change of the leader made it fail.
func (m *member) put(key, value string) {
	m.c.Helper()
	m.c.await(m.Name+" stores "+key, func() error {
		return m.call(func(ctx context.Context, api api) error {
			_, err := api.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: []byte(value)})
			return err
		})
	}, m)
}

// expect checks by a linearizable read through m that a key has a value. The empty value
// stands for a key that does not exist.
func (m *member) expect(key, value string) {
	m.c.Helper()
	var got string
	m.c.await(m.Name+" reads "+key, func() error {
		return m.call(func(ctx context.Context, api api) error {
			resp, err := api.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
			for _, kv := range resp.GetKvs() {
				got = string(kv.Value)
			}
			return err
		})
	}, m)
	if got != value {
		m.c.Fatalf("%s has %s=%q, want %q", m.Name, key, got, value)
	}
}

// expectCluster checks that the given members form a working cluster: each accepts a write
// that the others see, and lists exactly these members as started voters.
func (c *cluster) expectCluster(all ...*member) {
	c.Helper()
	var want []string
	for _, m := range all {
		want = append(want, fmt.Sprint(m.Name, []string{m.PeerURL()}, []string{m.ClientURL()}, " learner=false"))
	}
	slices.Sort(want)
	for i, m := range all {
		value := fmt.Sprint(m.Name, " at ", time.Now().UnixNano())
		m.put("written", value)
		all[(i+1)%len(all)].expect("written", value)
		c.await(m.Name+" lists the expected members", func() error {
			var got []string
			for _, e := range m.list() {
				got = append(got, fmt.Sprint(e.Name, e.PeerURLs, e.ClientURLs, " learner=", e.IsLearner))
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				return errors.New("got " + strings.Join(got, ", ") + "; want " + strings.Join(want, ", "))
			}
			return nil
		})
	}
}

// moveLeader runs `etcdctl move-leader` on the leader m, and checks that the member to leads afterwards.
// The first attempt must succeed, unless an unrelated election interferes. The command is then repeated
// on the new leader.
func (m *member) moveLeader(to *member) {
	m.c.Helper()
	id := m.idOf(to)
	m.c.await(to.Name+" leads", func() error {
		before := m.status()
		_, err := m.tryCtl("move-leader", id)
		leader := m.c.leader(slices.DeleteFunc(slices.Clone(m.c.members), func(m *member) bool { return !m.Running() })...)
		elections := leader.status().RaftTerm - before.RaftTerm
		switch undisturbed := before.Leader == before.Header.MemberId; {
		case err == nil && leader == to:
			return nil
		case err != nil && undisturbed && elections == 0:
			m.c.Fatal(err)
		case err == nil && undisturbed && elections <= 1:
			m.c.Fatalf("%s leads, want %s", leader.Name, to.Name)
		}
		m = leader
		return fmt.Errorf("%s has won an election; the command returned %v", leader.Name, err)
	})
}

// removeSelf removes m through its own endpoint, and waits until it ends. etcd may stop before it responds.
func (m *member) removeSelf() {
	m.c.Helper()
	id := m.idOf(m)
	m.c.await(m.Name+" removes itself", func() error {
		_, err := m.tryCtl("member", "remove", id)
		switch {
		case err == nil, !m.c.isMuster() && strings.Contains(err.Error(), "server stopped"):
			return nil
		case m.c.isMuster():
			m.c.Fatal(err)
		}
		time.Sleep(250 * time.Millisecond) // each attempt starts a process
		return err
	})
	m.awaitExit()
}

// refuses checks that an etcdctl command fails with the given words.
func (m *member) refuses(words string, args ...string) {
	m.c.Helper()
	if out, err := m.tryCtl(args...); err == nil || !strings.Contains(err.Error(), words) {
		m.c.Fatalf("etcdctl %s: got %q and %v, want an error with %q", strings.Join(args, " "), out, err, words)
	}
}
