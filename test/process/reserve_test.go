package process

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/depth"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

func putRandom(c *clientv3.Client, key string, size int) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	value := make([]byte, size)
	rand.Read(value)
	_, err := c.Put(ctx, key, string(value))
	return err
}

// fillDisk takes all free space of a file system, as another program would.
func fillDisk(t *testing.T, disk string) (file string) {
	t.Helper()
	f, err := os.CreateTemp(disk, "fill")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for block := make([]byte, 64<<10); err == nil; {
		_, err = f.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
	return f.Name()
}

// History fills the disks twice, and the second time a member is killed while they are full.
func TestRunbookOnAFullVolume(t *testing.T) {
	depth.Slow(t)
	for _, tc := range []struct {
		name           string
		members, mib   int
		writers, value int
		mount          string
		flags          []string
		otherProgram   bool
	}{
		{name: "one member", members: 1, mib: 200, writers: 20, value: 100_000},
		{name: "quota", members: 1, mib: 200, writers: 4, value: 500_000, flags: []string{"--quota-backend-bytes=150000000"}},
		{name: "large values", members: 1, mib: 60, writers: 4, value: 1_400_000},
		{name: "inodes", members: 1, mib: 1000, writers: 20, value: 100_000, mount: "nr_inodes=150"},
		{name: "other program", members: 1, mib: 200, writers: 20, value: 100_000, otherProgram: true},
		{name: "backups", members: 1, mib: 60, writers: 10, value: 100_000, flags: []string{"--backup-to=" + t.TempDir()}},
		{name: "three members", members: 3, mib: 100, writers: 8, value: 250_000},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ms := []*member{newMember(t, "n1", "--single")}
			if tc.members > 1 {
				ms = founders(t, tc.members)
			}
			var disk string
			for _, m := range ms {
				if disk = smallDisk(t, m, tc.mib); tc.mount != "" {
					run(t, "mount", "-o", "remount,"+tc.mount, disk)
				}
				m.start(tc.flags...)
			}
			ready(t, ms...)
			c := dial(t, ms...)
			if tc.otherProgram {
				for i := range 400 {
					if err := putRandom(c, fmt.Sprint("key/", i%tc.writers), tc.value); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(2 * time.Second) // the reserve files grow with the store
				fillDisk(t, disk)
			}
			for round := range 2 {
				var accepted atomic.Int64
				var group sync.WaitGroup
				for w := range tc.writers {
					group.Go(func() {
						err := error(nil)
						for ; err == nil; accepted.Add(int64(tc.value)) {
							err = putRandom(c, fmt.Sprint("key/", w), tc.value)
						}
						if accepted.Add(-int64(tc.value)); !errors.Is(err, rpctypes.ErrNoSpace) {
							t.Errorf("a put fails with %v", err)
						}
					})
				}
				group.Wait()
				t.Logf("%d MB were accepted, and %d MiB are free", accepted.Load()/1e6, freeMiB(t, disk))
				ms[0].expectBlobFiles(true)
				if round == 1 {
					ms[0].Kill()
					ms[0].start(tc.flags...)
					eventually(t, "n1 serves", func() bool { return ms[0].isReady() })
				}
				followRunbook(t, c, ms)
			}
		})
	}
}

func (m *member) isReady() bool {
	var health struct{ Health string }
	return m.get("/health?exclude=NOSPACE", &health) == nil && health.Health == "true"
}

func followRunbook(t *testing.T, c *clientv3.Client, ms []*member) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	step := func(name string, f func() error) {
		t.Helper()
		began := time.Now()
		if err := f(); err != nil {
			t.Fatalf("%s: %v\n%s", name, err, ms[0].why())
		}
		t.Logf("%s took %v", name, time.Since(began).Round(time.Millisecond))
	}
	step("snapshot save", func() error {
		if out, code := muster(t, "snapshot", "save", filepath.Join(t.TempDir(), "saved"), "--endpoint", ms[0].Client); code != 0 {
			return errors.New(out)
		}
		return nil
	})
	step("delete and compact", func() error {
		deleted, err := c.Delete(ctx, "key/0")
		if err == nil {
			_, err = c.Compact(ctx, deleted.Header.Revision)
		}
		return err
	})
	for _, m := range ms {
		step("defrag", func() error { _, err := c.Defragment(ctx, m.Client); return err })
	}
	step("disarm", func() error { _, err := c.AlarmDisarm(ctx, &clientv3.AlarmMember{}); return err })
	step("put", func() error { return putRandom(c, "after", 100_000) })
}

// A client that has all endpoints doesn't notice that one member's disk is full.
func TestOneFullDiskFailsNoPut(t *testing.T) {
	depth.Slow(t)
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			ms, disks := founders(t, 3), map[*member]string{}
			for _, m := range ms {
				disks[m] = smallDisk(t, m, 200)
				m.start()
			}
			ready(t, ms...)
			c, full := dial(t, ms...), leader(t, ms)
			if role == "follower" {
				full = follower(ms, full)
			}
			events := c.Watch(t.Context(), "key")
			time.Sleep(2 * time.Second) // until the reserve files exist
			fill := fillDisk(t, disks[full])
			const puts = 300
			var slowest time.Duration
			for i := range puts {
				began := time.Now()
				if err := putRandom(c, "key", 50_000); err != nil {
					t.Errorf("put %d: %v", i, err)
				}
				slowest = max(slowest, time.Since(began))
			}
			t.Logf("the slowest put took %v", slowest)
			for seen := 0; seen < puts && !t.Failed(); {
				select {
				case resp := <-events:
					if seen += len(resp.Events); resp.Err() != nil {
						t.Fatal(resp.Err())
					}
				case <-time.After(time.Minute):
					t.Fatalf("the watch has got %d of %d events", seen, puts)
				}
			}
			if full.isReady() {
				t.Errorf("%s is healthy:\n%s", full.Name, full.why())
			}
			if err := os.Remove(fill); err != nil {
				t.Fatal(err)
			}
			eventually(t, "it serves again", full.isReady)
		})
	}
}

// The reserve of a small store has room for a second copy of it.
func TestMemberReturnsToAFullStore(t *testing.T) {
	depth.Slow(t)
	ms := founders(t, 3)
	for _, m := range ms {
		smallDisk(t, m, 200)
		m.start()
	}
	ready(t, ms...)
	c, away := dial(t, ms[:2]...), ms[2]
	for i := range 1000 {
		if i == 150 {
			away.term()
		}
		if err := putRandom(c, fmt.Sprint("key/", i), 250_000); errors.Is(err, rpctypes.ErrNoSpace) {
			break
		}
	}
	away.start()
	same(t, ms[0], away)
}

// The releases ask each other for disk space with different requests.
func TestAlarmFollowsTheQuorumBesideARelease(t *testing.T) {
	depth.Slow(t)
	released := testproc.LastRelease.Muster(t)
	ms, disks := founders(t, 3), make([]string, 3)
	ms[0].Program = released
	for i, m := range ms {
		disks[i] = smallDisk(t, m, 60)
		m.start()
	}
	ready(t, ms...)
	// Leave 3 MiB, which is less than the reserve needs but enough for the member to work.
	runShort := func(i int) (free func()) {
		file := fillDisk(t, disks[i])
		info, err := os.Stat(file)
		if err == nil {
			err = os.Truncate(file, info.Size()-3<<20)
		}
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, ms[i].Name+" is short", func() bool { return strings.Contains(ms[i].why(), "disk_reserve") })
		return func() { os.Remove(file) }
	}
	c := dial(t, ms[2])
	alarms := func() int {
		list, err := c.AlarmList(t.Context())
		if err != nil {
			return -1
		}
		return len(list.Alarms)
	}
	time.Sleep(2 * time.Second) // for the reserve files
	for _, order := range [][2]int{{0, 1}, {1, 0}} {
		freeFirst := runShort(order[0])
		time.Sleep(time.Second)
		put(t, c, "k", "one member is short")
		freeSecond := runShort(order[1])
		eventually(t, "both members raise the alarm", func() bool { return alarms() == 2 })
		if err := putRandom(c, "k", 1); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Fatalf("with two members short, a put ends with %v", err)
		}
		freeSecond()
		eventually(t, "the alarms are cleared", func() bool { return alarms() == 0 })
		put(t, c, "k", "one member is short again")
		freeFirst()
		eventually(t, "all have room", func() bool { return !strings.Contains(ms[order[0]].why(), "disk_reserve") })
	}
}
