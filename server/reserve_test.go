package server_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// etcdClientOf returns etcd's client with the endpoints of the hosts.
func etcdClientOf(t *testing.T, c *servertest.Cluster, hosts ...*servertest.Host) *clientv3.Client {
	t.Helper()
	cfg := clientv3.Config{Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithContextDialer(c.Net.Node(servertest.ClientHost).Dial)}}
	for _, h := range hosts {
		cfg.Endpoints = append(cfg.Endpoints, h.ClientAddr())
	}
	client, err := clientv3.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// randomValue returns a value that takes its full size in the log and in the store.
func randomValue(size int) []byte {
	value := make([]byte, size)
	rand.Read(value)
	return value
}

// putRandom puts a value that can't be compressed.
func putRandom(ctx context.Context, client *clientv3.Client, key string, size int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := client.Put(ctx, key, string(randomValue(size)))
	return err
}

// putUntilRefused writes history of a few keys until puts are refused for lack of space. It returns the bytes that
// were accepted.
func putUntilRefused(t *testing.T, client *clientv3.Client, writers, size int) (accepted int) {
	t.Helper()
	var mu sync.Mutex
	var group sync.WaitGroup
	for w := range writers {
		group.Go(func() {
			for n := 0; n < 100<<20; n += size {
				if err := putRandom(t.Context(), client, fmt.Sprint("key/", w), size); err != nil {
					if !errors.Is(err, rpctypes.ErrNoSpace) {
						t.Errorf("a put fails with %v, want %v", err, rpctypes.ErrNoSpace)
					}
					return
				}
				mu.Lock()
				accepted += size
				mu.Unlock()
				time.Sleep(time.Millisecond)
			}
			t.Error("no put is refused")
		})
	}
	group.Wait()
	return accepted
}

// checkOutOfSpace checks the signals of a cluster that refuses puts.
func checkOutOfSpace(t *testing.T, client *clientv3.Client, hosts []*servertest.Host) {
	t.Helper()
	alarms, err := client.AlarmList(t.Context())
	if err != nil || len(alarms.Alarms) == 0 || alarms.Alarms[0].Alarm != pb.AlarmType_NOSPACE {
		t.Fatalf("the alarms are %v, %v; want NOSPACE", alarms, err)
	}
	if _, err := hosts[0].Get(t.Context(), "/readyz"); err != nil { // the operator may use a load balancer
		t.Error(err)
	}
	if _, err := hosts[0].Get(t.Context(), "/health"); err == nil || !hasReason(hosts[0], "alarm_nospace") {
		t.Errorf("/health returns %v, and why says %v", err, hosts[0].Server().Why())
	}
}

// followRunbook takes the steps that etcd's manual gives for the alarm NOSPACE, and checks that puts work afterwards.
// muster's own manual has the same steps without the defrag.
func followRunbook(t *testing.T, client *clientv3.Client, hosts []*servertest.Host, defrag bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	check := func(step string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v; why: %v", step, err, hosts[0].Server().Why())
		}
	}
	saved, err := client.Snapshot(ctx)
	check("snapshot save", err)
	_, err = io.Copy(io.Discard, saved)
	check("snapshot save", errors.Join(err, saved.Close()))
	deleted, err := client.Delete(ctx, "key/0")
	check("delete", err)
	_, err = client.Compact(ctx, deleted.Header.Revision)
	check("compact", err)
	for _, h := range hosts {
		if defrag {
			_, err = pb.NewMaintenanceClient(h.Conn()).Defragment(ctx, &pb.DefragmentRequest{})
			check("defrag", err)
		}
	}
	_, err = client.AlarmDisarm(ctx, &clientv3.AlarmMember{})
	check("alarm disarm", err)
	if !defrag { // a put that is refused before the space is free must not raise the alarm for good
		_ = putRandom(ctx, client, "early", 10_000)
		time.Sleep(5 * time.Second)
	}
	for range 6 {
		check("put", putRandom(ctx, client, "after", 10_000))
	}
}

func hasReason(h *servertest.Host, code string) bool {
	return slices.ContainsFunc(h.Server().Why(), func(r event.Reason) bool { return r.Code == code })
}

func restartHost(t *testing.T, c *servertest.Cluster, h *servertest.Host) {
	t.Helper()
	h.Kill()
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	c.WaitReady(h)
}

// Under random overwrites, every blob file keeps some live values. Its compacted ones must not cause a refusal.
func TestCompactedValuesInBlobFilesCauseNoAlarm(t *testing.T) {
	depth.Slow(t)
	const keys, size = 300, 16 << 10
	for name, limit := range map[string]func(*servertest.Host){
		"disk":  func(h *servertest.Host) { h.SetCapacity(24<<20, 0) },
		"quota": func(h *servertest.Host) { h.Config.Limits.QuotaBytes = 2 * keys * size },
	} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			h := c.Found(1, limit)[0]
			client, random := etcdClientOf(t, c, h), mathrand.New(mathrand.NewPCG(1, 2))
			for i := range 6 * keys {
				value := append(randomValue(size), make([]byte, size)...) // the command is compressed
				resp, err := client.Put(t.Context(), fmt.Sprint(random.IntN(keys)), string(value))
				if err == nil && i%30 == 0 {
					_, err = client.Compact(t.Context(), resp.Header.Revision)
				}
				if err != nil {
					t.Fatalf("%s: write %d: %v", name, i, err)
				}
				time.Sleep(20 * time.Millisecond)
			}
			if !h.HasBlobFile() {
				t.Errorf("%s: the store has no blob file", name)
			}
		})
	}
}

// Scripts for etcd divide the store's size by dbSizeQuota, to warn before puts are refused.
func TestStatusWithoutAQuotaReportsTheRoomOnTheDisk(t *testing.T) {
	const capacity = 24 << 20
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) { h.SetCapacity(capacity, 0) })[0]
		client := etcdClientOf(t, c, h)
		usedPart := func() float64 {
			st, err := client.Status(t.Context(), h.ClientAddr())
			if err != nil || st.DbSizeQuota < st.DbSize || st.DbSizeQuota >= capacity {
				t.Fatalf("the status is %v, %v", st, err)
			}
			return float64(st.DbSize) / float64(st.DbSizeQuota)
		}
		if part := usedPart(); part > 0.1 {
			t.Errorf("an empty store uses %.2f of its limit", part)
		}
		putUntilRefused(t, client, 1, 64<<10)
		if part := usedPart(); part < 0.95 {
			t.Errorf("a store that refuses puts uses %.2f of its limit", part)
		}
	})
}

// The client is faster than the store frees space, and the values are too small for blob files.
func TestCompactedValuesDoNotCountTowardsTheQuota(t *testing.T) {
	const keys, size, batch = 1000, 900, 100
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) { h.Config.Limits.QuotaBytes = 3 * keys * size })[0]
		client := etcdClientOf(t, c, h)
		write := func(first int) (resp *clientv3.TxnResponse, err error) {
			for i := first; i < first+keys && err == nil; i += batch {
				var puts []clientv3.Op
				for j := range batch {
					puts = append(puts, clientv3.OpPut(fmt.Sprint(i+j), string(randomValue(size))))
				}
				resp, err = client.Txn(t.Context()).Then(puts...).Commit()
			}
			return resp, err
		}
		for round := range 10 {
			resp, err := write(0)
			if err == nil {
				_, err = client.Compact(t.Context(), resp.Header.Revision)
			}
			if err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
		}
		_, second := write(keys)
		if _, third := write(2 * keys); second != nil || !errors.Is(third, rpctypes.ErrNoSpace) {
			t.Errorf("two thirds of the quota: %v; all of it: %v", second, third)
		}
	})
}

func TestRunbookWorksWhenHistoryFillsTheDisk(t *testing.T) {
	depth.Slow(t)
	const size = 24 << 20
	for _, tc := range []struct {
		name             string
		members, writers int
		value            int
		quota, inodes    int64
		noLinks          bool
	}{
		{name: "one member", members: 1, writers: 1, value: 50_000},
		{name: "no hard links", members: 1, writers: 1, value: 50_000, noLinks: true},
		{name: "three members", members: 3, writers: 2, value: 100_000},
		{name: "many large puts", members: 1, writers: 24, value: 200_000},
		{name: "quota", members: 1, writers: 1, value: 50_000, quota: size / 4 * 3},
		{name: "inodes", members: 1, writers: 1, value: 50_000, inodes: 100},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.writers > 1 || tc.quota > 0 || tc.inodes > 0 {
				depth.Slow(t)
			}
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				hosts := c.Found(tc.members, func(h *servertest.Host) {
					h.Config.Limits.QuotaBytes = tc.quota
					if tc.noLinks {
						refuseLinks(h, syscall.EPERM)
					}
					if h.SetCapacity(size, 0); tc.inodes > 0 {
						h.SetCapacity(1<<30, tc.inodes)
					}
				})
				client := etcdClientOf(t, c, hosts...)
				for round := range 2 {
					accepted := putUntilRefused(t, client, tc.writers, tc.value)
					t.Logf("%d bytes were accepted", accepted)
					if tc.inodes == 0 && round == 0 && accepted < size/5 {
						t.Errorf("only %d bytes were accepted on a disk of %d", accepted, size)
					}
					if !hosts[0].HasBlobFile() {
						t.Error("the store has no blob file")
					}
					// Repeat until no put succeeds. The alarm NOSPACE is cleared if snapshots free enough space on a
					// quorum. The pause also lets each member find out that the other disks are full.
					for tc.members > 1 && accepted > 0 && !t.Failed() {
						time.Sleep(2 * time.Second)
						accepted = putUntilRefused(t, client, tc.writers, tc.value)
					}
					if round == 1 && tc.inodes == 0 {
						restartHost(t, c, hosts[0])
					} else {
						checkOutOfSpace(t, client, hosts)
					}
					followRunbook(t, client, hosts, round == 1 || tc.inodes > 0) // with so few inodes, the steps must not overlap
				}
			})
		})
	}
}

// takeFreeSpace acts as another program that takes all free bytes or inodes of a host's disk. It returns a function
// that frees them.
func takeFreeSpace(t *testing.T, h *servertest.Host, inodes bool) (free func()) {
	t.Helper()
	const dir = "/virtual/other"
	if err := h.Disk().MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for block := bytes.Repeat([]byte{1}, 4096); ; {
		f, err := h.Disk().Create(dir + "/" + rand.Text())
		if err != nil {
			break
		}
		for err == nil && !inodes {
			_, err = f.Write(block)
		}
		if f.Close(); !inodes {
			break
		}
	}
	return func() {
		if err := h.Disk().RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRunbookWorksAfterAnotherProgramTookTheFreeSpace(t *testing.T) {
	depth.Slow(t)
	for _, tc := range []struct{ inodes, restart bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			if tc.inodes || !tc.restart {
				depth.Slow(t)
			}
			servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
				hosts := c.Found(1, func(h *servertest.Host) {
					// The puts that fill the disk create about 90 files, which could also use up the inodes.
					if h.SetCapacity(80<<20, 0); tc.inodes {
						h.SetCapacity(80<<20, 400)
					}
				})
				client := etcdClientOf(t, c, hosts...)
				for range 100 {
					if err := putRandom(t.Context(), client, "key/0", 100_000); err != nil {
						t.Fatal(err)
					}
				}
				lease, err := client.Grant(t.Context(), 600)
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(2 * time.Second)
				free := takeFreeSpace(t, hosts[0], tc.inodes)
				if tc.restart {
					restartHost(t, c, hosts[0])
				}
				putUntilRefused(t, client, 1, 100_000)
				if _, err := client.KeepAliveOnce(t.Context(), lease.ID); err != nil {
					t.Errorf("renew: %v", err)
				}
				if _, err := client.Revoke(t.Context(), lease.ID); err != nil {
					t.Errorf("revoke: %v", err)
				}
				if !tc.inodes { // a compaction frees too few inodes for the reserve
					followRunbook(t, client, hosts, tc.restart)
					putUntilRefused(t, client, 1, 100_000)
				} else if _, err := client.Delete(t.Context(), "key/0"); err != nil {
					t.Errorf("delete: %v", err)
				}
				free()
				eventually.NoError(t, "puts work again", func() error { return putRandom(t.Context(), client, "k", 1) })
			})
		})
	}
}

// A snapshot that is being sent keeps the compacted history on the disk.
func TestStalledSnapshotSaveDoesNotKeepTheDiskFull(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) { h.SetCapacity(24<<20, 0) })[0]
		client := etcdClientOf(t, c, h)
		putUntilRefused(t, client, 1, 200_000)
		// With a larger window, gRPC would receive the whole snapshot for the client.
		conn := c.Dial(h.ClientAddr(), nil, grpc.WithInitialWindowSize(64<<10))
		saving, err := pb.NewMaintenanceClient(conn).Snapshot(t.Context(), &pb.SnapshotRequest{})
		if err == nil {
			_, err = saving.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		deleted, err := client.Delete(t.Context(), "key/0")
		if err == nil {
			_, err = client.Compact(t.Context(), deleted.Header.Revision)
		}
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if err := putRandom(t.Context(), client, "k", 1); err != nil {
			t.Errorf("a minute after the compaction: %v; why: %v", err, h.Server().Why())
		}
	})
}

// A program that is filling the disk would take the space.
func TestRestartKeepsTheReserveFiles(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) { h.SetCapacity(40<<20, 400) })[0]
		time.Sleep(2 * time.Second)
		// The empty files that hold inodes have the highest numbers, so a file that is written again gets a new name.
		list := func() []string {
			names, _ := h.Disk().List(servertest.DataDir + "/reserve")
			return slices.Sorted(slices.Values(names))
		}
		before := list()
		restartHost(t, c, h)
		time.Sleep(2 * time.Second)
		if after := list(); len(before) == 0 || !slices.Equal(before, after) {
			t.Errorf("the reserve files were %v, and are %v", before, after)
		}
	})
}

// The alarm would stop the puts of the whole cluster, so it is raised only while no quorum has room.
func TestAlarmFollowsTheQuorum(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(3, func(h *servertest.Host) { h.SetCapacity(40<<20, 0) })
		client := etcdClientOf(t, c, hosts...)
		time.Sleep(2 * time.Second)
		put := func() error {
			time.Sleep(3 * time.Second)
			return putRandom(t.Context(), client, "k", 1)
		}
		takeFreeSpace(t, hosts[0], false)
		if err := put(); err != nil || !hasReason(hosts[0], "disk_reserve") {
			t.Fatalf("with one full disk: %v; why: %v", err, hosts[0].Server().Why())
		}
		free := takeFreeSpace(t, hosts[1], false)
		if err := put(); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatalf("with two full disks: %v", err)
		}
		free()
		if err := put(); err != nil {
			t.Fatalf("with one full disk again: %v", err)
		}
	})
}

// An operator may stop a member in order to free or enlarge its disk. An alarm for another cause must stay.
func TestRestartedMemberClearsOnlyItsDisksAlarm(t *testing.T) {
	for _, size := range []int{1, 3} {
		servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
			hosts := c.Found(size, func(h *servertest.Host) { h.SetCapacity(40<<20, 0) })
			client := etcdClientOf(t, c, hosts...)
			wantPut := func(when string, want error) {
				t.Helper()
				time.Sleep(5 * time.Second)
				if err := putRandom(t.Context(), client, "k", 1); !errors.Is(err, want) {
					t.Fatalf("%d members, %s: got %v, want %v", size, when, err, want)
				}
			}
			restartOnLargerDisks := func() {
				for _, h := range hosts {
					h.Kill()
					h.SetCapacity(200<<20, 0)
				}
				for _, h := range hosts {
					h.Launch()
				}
				c.WaitReady(hosts...)
			}
			wantPut("at first", nil)
			for _, h := range hosts {
				takeFreeSpace(t, h, false)
			}
			wantPut("on full disks", rpctypes.ErrNoSpace)
			time.Sleep(time.Second)
			restartOnLargerDisks()
			wantPut("on larger disks", nil)

			alarm := &pb.AlarmRequest{
				Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: uint64(hosts[0].Server().Status().Self.ID),
			}
			if _, err := pb.NewMaintenanceClient(hosts[0].Conn()).Alarm(t.Context(), alarm); err != nil {
				t.Fatal(err)
			}
			restartOnLargerDisks()
			wantPut("with an operator's alarm", rpctypes.ErrNoSpace)
		})
	}
}

// Without further writes, Pebble has no reason to merge a few deletes into the tables that hold the values.
func TestDefragmentFreesSpaceThatIsNotNeededYet(t *testing.T) {
	depth.NoRace(t)
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		const keys, size = 30, 100_000
		hosts := c.Found(3, func(h *servertest.Host) { h.SetCapacity(1<<40, 0) })
		ctx, client := t.Context(), etcdClientOf(t, c, hosts...)
		for i := range keys {
			if err := putRandom(ctx, client, fmt.Sprint("key/", i), size); err != nil {
				t.Fatal(err)
			}
		}
		compactAndDefragment := func() {
			put, err := client.Put(ctx, "other", "")
			if err == nil {
				_, err = client.Compact(ctx, put.Header.Revision)
			}
			for _, h := range hosts {
				_, defragErr := pb.NewMaintenanceClient(h.Conn()).Defragment(ctx, &pb.DefragmentRequest{})
				err = errors.Join(err, defragErr)
			}
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
		}
		compactAndDefragment()
		if _, err := client.Delete(ctx, "key/", clientv3.WithPrefix()); err != nil {
			t.Fatal(err)
		}
		compactAndDefragment()
		for i, h := range hosts {
			st, err := pb.NewMaintenanceClient(h.Conn()).Status(ctx, &pb.StatusRequest{})
			if err != nil || st.GetDbSizeInUse() > keys*size/10 {
				t.Errorf("member %d uses %d bytes; error: %v", i, st.GetDbSizeInUse(), err)
			}
		}
	})
}

// A put with IgnoreValue is small, but the store writes the old value again.
func TestPutsThatKeepTheirValuesLeaveTheReserve(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		h := c.Found(1, func(h *servertest.Host) { h.SetCapacity(24<<20, 0) })[0]
		client := etcdClientOf(t, c, h)
		var puts []clientv3.Op
		for i := range 4 {
			if err := putRandom(t.Context(), client, fmt.Sprint("key/", i), 250_000); err != nil {
				t.Fatal(err)
			}
			puts = append(puts, clientv3.OpPut(fmt.Sprint("key/", i), "", clientv3.WithIgnoreValue()))
		}
		time.Sleep(2 * time.Second)
		h.SetSyncDelay(20 * time.Millisecond) // all requests arrive before the first is applied
		errs := make([]error, 30)
		var group sync.WaitGroup
		for i := range errs {
			group.Go(func() { _, errs[i] = client.Txn(t.Context()).Then(puts...).Commit() })
		}
		group.Wait()
		if i := slices.IndexFunc(errs, func(err error) bool { return err != nil && !errors.Is(err, rpctypes.ErrNoSpace) }); i >= 0 {
			t.Errorf("a transaction fails with %v", errs[i])
		}
		if accepted := len(slices.DeleteFunc(errs, func(err error) bool { return err != nil })); accepted == 0 || accepted > 12 {
			t.Errorf("%d transactions of 1 MB were accepted on a disk of 24 MiB", accepted)
		}
	})
}

// A put must not be refused while no alarm is raised, and `muster why` has nothing to say.
func TestLargePutsFitOnSmallDisks(t *testing.T) {
	servertest.Run(t, func(t *testing.T, c *servertest.Cluster) {
		hosts := c.Found(5, func(h *servertest.Host) { h.SetCapacity(16<<20, 0) })
		client := etcdClientOf(t, c, hosts[0])
		for i := range 3 {
			time.Sleep(2 * time.Second)
			if err := putRandom(t.Context(), client, fmt.Sprint("k", i), 1400_000); err != nil {
				t.Errorf("put %d: %v", i, err)
			}
		}
	})
}
