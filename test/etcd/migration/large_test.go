package migration

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/test/etcd/internal/system"
)

var megabytes = flag.Int("megabytes", 0, "size of the data in the tests that measure; 0 skips them")

// startLarge starts a cluster with -megabytes of random values of 2000 bytes.
func startLarge(t *testing.T, kind system.Kind, n int) (c cluster, keys int64) {
	if *megabytes == 0 {
		t.Skip("needs -megabytes")
	}
	c = start(t, kind, n)
	client, value := c.client(""), make([]byte, 2000)
	for range *megabytes * 5 {
		var ops []clientv3.Op
		for range 100 {
			rand.Read(value)
			keys++
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("data/%02d/%09d", keys%16, keys), string(value)))
		}
		get(client.Txn(t.Context()).Then(ops...).Commit())(t)
	}
	return c, keys
}

func (c cluster) expectKeys(want int64) {
	if got := get(c.client("").Get(c.t.Context(), "data/", clientv3.WithPrefix(), clientv3.WithCountOnly()))(c.t).Count; got != want {
		c.t.Errorf("%d keys, want %d", got, want)
	}
}

// measure runs a command of muster, and logs its duration and the peak memory use.
func (c cluster) measure(args ...string) {
	cmd, start := exec.Command(c.Members[0].Program, args...), time.Now()
	out, err := cmd.CombinedOutput()
	if c.t.Logf("muster %s took %s\n%s", args, time.Since(start), out); err != nil {
		c.t.Fatal(err)
	}
	c.t.Logf("peak memory of the command: %d kB", cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)
	for _, m := range c.Members {
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", m.PID()))
		c.t.Logf("peak memory of %s: %s", m.Name, regexp.MustCompile(`VmHWM.*`).Find(status))
	}
}

// logLongestGap keeps writing to whichever cluster takes writes. The returned function stops
// that, and logs the longest time between two writes.
func logLongestGap(t *testing.T, clients ...*clientv3.Client) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	group.Go(func() {
		last, longest := time.Now(), time.Duration(0)
		for at := 0; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
			_, err := clients[at%len(clients)].Put(ctx, "steady", "")
			if longest = max(longest, time.Since(last)); err == nil {
				last = time.Now()
			} else {
				at++
			}
		}
		t.Logf("longest time without a write: %s", longest)
	})
	return func() { cancel(); group.Wait() }
}

func TestLargeMove(t *testing.T) {
	etcd, keys := startLarge(t, etcdKind().With("--quota-backend-bytes=34359738368"), 3)
	muster := start(t, system.Muster, 3)
	defer logLongestGap(t, etcd.client(""), muster.client(""))()
	muster.measure("migrate", "--from="+etcd.list(), "--endpoint="+muster.list())
	muster.measure("migrate", "finish", "--stop-writes", "--wait=1h", "--endpoint="+muster.list())
	muster.expectKeys(keys)
}

// etcd sends up to 1,000 revisions that muster has missed in one message.
func TestLargeBacklog(t *testing.T) {
	if *megabytes == 0 {
		t.Skip("needs -megabytes")
	}
	etcd, muster := start(t, etcdKind(), 1), start(t, system.Muster, 1)
	muster.follow(etcd)
	muster.kill()
	client, value := etcd.client(""), make([]byte, 1e6)
	for i := range *megabytes {
		rand.Read(value)
		get(client.Put(t.Context(), fmt.Sprint("data/", i), string(value)))(t)
	}
	muster.restart()
	muster.measure("migrate", "finish", "--stop-writes", "--wait=1h", "--endpoint="+muster.list())
	muster.expectKeys(int64(*megabytes))
}

func TestLargeSnapshot(t *testing.T) {
	muster, keys := startLarge(t, system.Muster, 1)
	m, file := muster.Members[0], filepath.Join(t.TempDir(), "snapshot")
	stop := logLongestGap(t, muster.client(""))
	muster.measure("snapshot", "save", file, "--endpoint="+m.Client)
	stop()
	m.Kill()
	must(t, os.RemoveAll(m.Dir))
	muster.measure("restore", file, "--data-dir="+m.Dir, "--name="+m.Name)
	must(t, m.Start())
	must(t, m.WaitReady())
	muster.expectKeys(keys)
}
