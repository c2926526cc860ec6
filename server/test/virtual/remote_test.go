package virtual

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/private"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// remoteDelay is the time that a message takes from one region to the other.
const remoteDelay = 150 * time.Millisecond

// eastAndWest is a cluster with three voters in the zone east, and remote members in the zone west.
type eastAndWest struct {
	*servertest.Cluster
	t          *testing.T
	east, west []*servertest.Host
}

// foundEastAndWest adds the remote members as voters, as `etcdctl member add` does.
func foundEastAndWest(t *testing.T, c *servertest.Cluster, remote int, prepare func(*servertest.Host)) *eastAndWest {
	r := &eastAndWest{Cluster: c, t: t}
	c.ZoneDelay = remoteDelay
	r.east = c.Found(3, func(h *servertest.Host) {
		h.Config.Node.Zone = "east"
		prepare(h)
	})
	r.set("voter-zones", "east")
	for range remote {
		h := c.Add()
		h.Config.Node.Zone = "west"
		prepare(h)
		_, err := private.NodeOf(c.Leader().Server().Node().Node).Announce(t.Context(), []string{"http://" + h.PeerAddr()}, false)
		check(t, err)
		start(t, h)
		awaitCaughtUp(t, time.Minute, h)
		r.west = append(r.west, h)
	}
	return r
}

func (r *eastAndWest) set(key, value string) {
	check(r.t, r.Leader().Server().Node().SetPolicy(r.t.Context(), map[string]string{key: value}, "test"))
}

func (r *eastAndWest) cut() { r.Net.Partition(hostNames(r.west)) }

func (r *eastAndWest) slowDown() {
	for _, h := range r.west {
		h.SetBandwidth(100_000)
	}
}

func hostNames(hosts []*servertest.Host) (names []string) {
	for _, h := range hosts {
		names = append(names, h.Name)
	}
	return names
}

func asIs(*servertest.Host) {}

// timeRequests returns how long each kind of request takes in the voting region, after a call of disturb.
func (r *eastAndWest) timeRequests(disturb func(*eastAndWest)) map[string]time.Duration {
	t, ctx, leader := r.t, r.t.Context(), r.Leader()
	conn := leader.Conn()
	kv, auth := pb.NewKVClient(conn), pb.NewAuthClient(conn)
	must := func(_ any, err error) { t.Helper(); check(t, err) }
	must(auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "secret"}))
	must(auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}))
	disturb(r)
	took := map[string]time.Duration{}
	timed := func(name string, f func()) {
		began := time.Now()
		f()
		took[name] = time.Since(began)
	}
	timed("time", func() { leader.Server().Node().CommandTime(ctx) })
	timed("puts", func() { putMany(t, leader, "key", 5, 50_000) })
	timed("read", func() { must(count(t, leader, "key")) })
	timed("lease", func() { must(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 5})) })
	timed("compaction", func() { must(kv.Compact(ctx, &pb.CompactionRequest{Revision: 3, Physical: true})) })
	timed("readiness", func() { must(leader.Get(ctx, "/readyz")) })
	must(auth.AuthEnable(ctx, &pb.AuthEnableRequest{}))
	timed("login", func() { must(auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "secret"})) })
	timed("stop", leader.Stop)
	return took
}

func TestRemoteMembersDelayNoRequest(t *testing.T) {
	depth.Slow(t)
	var alone map[string]time.Duration
	leave := func(*eastAndWest) {}
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) { alone = foundEastAndWest(t, c, 0, asIs).timeRequests(leave) })
	links := map[string]func(*eastAndWest){"delayed": leave, "slow": (*eastAndWest).slowDown, "cut": (*eastAndWest).cut}
	for link, disturb := range links {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			for name, took := range foundEastAndWest(t, c, 3, asIs).timeRequests(disturb) {
				if took >= alone[name]+remoteDelay {
					t.Errorf("%s link: %s took %v, and %v without remote members", link, name, took, alone[name])
				}
			}
		})
	}
}

func TestWritersDontWaitForARemoteMemberWhileTheWitnessVotes(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := foundEastAndWest(t, c, 1, func(h *servertest.Host) {
			if h.Name == "n3" {
				h.Config.Node.Role = cluster.Witness
			}
		})
		leader := c.Leader()
		c.Followers()[0].Kill()
		time.Sleep(2 * time.Second)
		r.slowDown()
		began := time.Now()
		putMany(t, leader, "key", 200, 20_000)
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the puts took %v", took)
		}
	})
}

func TestRemoteMemberKeepsUpWithAThousandWritesASecond(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		remote := foundEastAndWest(t, c, 1, asIs).west[0].Server().Node()
		leader, kv := c.Leader().Server().Node(), pb.NewKVClient(c.Leader().Conn())
		for range 1500 {
			check(t, put(t.Context(), kv, "key", 10))
			time.Sleep(time.Millisecond)
			if behind := leader.Glance().Applied - remote.Glance().Applied; behind > 1000 {
				t.Fatalf("the remote member is %d entries behind", behind)
			}
		}
	})
}

// Each read causes a heartbeat, and raft repeats its probe for each response to one.
func TestRemoteMemberGetsTheLogOnceAfterACut(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := foundEastAndWest(t, c, 1, asIs)
		leader := c.Leader().Server().Node()
		r.cut()
		time.Sleep(7 * time.Second)
		putMany(t, c.Leader(), "key", 10, 50_000)
		time.Sleep(12 * time.Second) // the queued messages expire
		ctx, cancel := context.WithCancel(t.Context())
		var reading sync.WaitGroup
		reading.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				_, _ = leader.ReadIndex(ctx)
			}
		})
		c.Net.Heal()
		awaitCaughtUp(t, 10*time.Second, r.west...)
		cancel()
		reading.Wait()
		for _, p := range leader.Traffic() {
			if p.Sent > 1_200_000 {
				t.Errorf("the leader has sent %d bytes to %v", p.Sent, p.ID)
			}
		}
	})
}

func TestRemoteMemberDoesNotHoldTheLog(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := foundEastAndWest(t, c, 1, smallLog)
		time.Sleep(3 * time.Second) // the leader keeps its log longer for a member that has just got a snapshot
		keepWriting(t, c.Leader())
		r.cut()
		time.Sleep(15 * time.Second)
		checkCompacted(t, c.Leader())
		c.Net.Heal()
		awaitCaughtUp(t, 30*time.Second, r.west...)
	})
}

func TestRemoteMemberRaisesNoAlarm(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := foundEastAndWest(t, c, 1, func(h *servertest.Host) {
			switch h.Config.Node.Zone {
			case "west":
				h.Config.Limits.QuotaBytes = 100_000
			case "east":
				h.Config.CorruptCheck.Every = 5 * time.Second
			}
		})
		leader := c.Leader()
		putMany(t, leader, "key", 4, 50_000)
		if put(t.Context(), pb.NewKVClient(r.west[0].Conn()), "key", 100_000) == nil {
			t.Error("the remote member has accepted a put above its quota")
		}
		r.west[0].SetCommandHook(func(cmd []byte) []byte { return bytes.ReplaceAll(cmd, []byte("right"), []byte("wrong")) })
		putMany(t, leader, "right", 1, 10)
		time.Sleep(10 * time.Second)
		check(t, put(t.Context(), pb.NewKVClient(leader.Conn()), "key", 10))
	})
}

func TestVotersKeepTheirClientsIfOnlyARemoteMemberIsAhead(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := foundEastAndWest(t, c, 1, asIs)
		for _, h := range r.east {
			h.SetApplyDelay(time.Minute)
		}
		check(t, put(t.Context(), pb.NewKVClient(r.west[0].Conn()), "key", 10))
		time.Sleep(15 * time.Second)
		if why := fmt.Sprint(r.east[0].Server().Why()); strings.Contains(why, "sends them to the other members") {
			t.Error(why)
		}
	})
}

// checkEndpoints checks which members h lists as voters, and that it lists client URLs only for those.
func checkEndpoints(t *testing.T, h *servertest.Host, want []*servertest.Host) {
	t.Helper()
	api := pb.NewClusterClient(h.Conn())
	eventually.NoError(t, "only the voting region is listed", func() error {
		list, err := api.MemberList(t.Context(), &pb.MemberListRequest{Linearizable: true})
		for _, m := range list.GetMembers() {
			if near := slices.Contains(hostNames(want), m.Name); m.IsLearner == near || near != (len(m.ClientURLs) > 0) {
				return fmt.Errorf("%s lists %v", h.Name, m)
			}
		}
		return err
	})
}

func TestEndpointsAndBackupsFollowTheVotes(t *testing.T) {
	depth.Slow(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		r := foundEastAndWest(t, c, 3, func(h *servertest.Host) {
			h.Config.Node.Policy.AllVote = true // as with --etcd-flags
			h.Config.Backup = server.Backup{To: servertest.SharedDir + "/backups"}
		})
		checkEndpoints(t, r.east[0], r.east)
		watch, err := pb.NewWatchClient(r.east[0].Conn()).Watch(t.Context())
		check(t, err)
		create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("key")}}
		check(t, watch.Send(&pb.WatchRequest{RequestUnion: create}))
		_, err = watch.Recv()
		check(t, err)

		r.cut()
		time.Sleep(2 * time.Second)
		r.set("voter-zones", "west")
		checkEndpoints(t, r.east[0], r.east) // the move waits
		c.Net.Heal()
		checkEndpoints(t, r.west[0], r.west)

		check(t, put(t.Context(), pb.NewKVClient(r.east[0].Conn()), "key", 10))
		if resp, err := watch.Recv(); len(resp.GetEvents()) != 1 {
			t.Errorf("the watch at a former voter got %v, %v", resp, err)
		}
		time.Sleep(5 * time.Second)
		if st := backupStatus(t, r.west[0]); !slices.Contains(hostNames(r.west), st.Member) {
			t.Errorf("%s uploads the backups", st.Member)
		}
	})
}
