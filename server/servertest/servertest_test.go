package servertest_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/goleak"
	"go.uber.org/zap"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/servertest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func put(t testing.TB, client *clientv3.Client, key, value string) {
	t.Helper()
	_, err := client.Put(t.Context(), key, value)
	must(t, err)
}

func wantValue(t testing.TB, client *clientv3.Client, key, want string, options ...clientv3.OpOption) {
	t.Helper()
	resp, err := client.Get(t.Context(), key, options...)
	if err != nil || len(resp.Kvs) != 1 || string(resp.Kvs[0].Value) != want {
		t.Fatalf("get %s: %v, %v; want %q", key, resp, err, want)
	}
}

func dial(endpoint string) error {
	conn, err := net.Dial("tcp", strings.TrimPrefix(endpoint, "http://"))
	if err == nil {
		conn.Close()
	}
	return err
}

func TestServesWatchesLocksAndSnapshots(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.New(t).Client
	watch := client.Watch(ctx, "k", clientv3.WithRev(1))
	put(t, client, "k", strings.Repeat("v", 1<<20))
	if resp := <-watch; len(resp.Events) != 1 || resp.Events[0].Kv.ModRevision != 2 {
		t.Errorf("the watch got %d events, %v", len(resp.Events), resp.Err())
	}
	session, err := concurrency.NewSession(client)
	must(t, err)
	must(t, concurrency.NewMutex(session, "lock").Lock(ctx))
	must(t, session.Close())
	_, err = client.Compact(ctx, 3, clientv3.WithCompactPhysical())
	must(t, err)
	_, err = client.Defragment(ctx, client.Endpoints()[0])
	must(t, err)
	snapshot, err := client.SnapshotWithVersion(ctx)
	must(t, err)
	defer snapshot.Snapshot.Close()
	if n, err := io.Copy(io.Discard, snapshot.Snapshot); err != nil || n < 1<<20 {
		t.Errorf("the snapshot has %d bytes, %v", n, err)
	}
}

func TestEndpointOutlivesARestart(t *testing.T) {
	t.Parallel()
	// A registry refuses a second server, so the killed one must have ended before the next starts.
	registry := prometheus.NewRegistry()
	m := servertest.New(t, servertest.WithConfig(func(c *server.Config) { c.Registerer = registry }))
	own, err := clientv3.New(clientv3.Config{Endpoints: []string{m.Endpoint}, Logger: zap.NewNop()})
	must(t, err)
	defer own.Close()
	put(t, own, "k", "1")
	m.Kill()
	m.Kill()
	if err := dial(m.Endpoint); !errors.Is(err, syscall.ECONNREFUSED) || m.Server() != nil {
		t.Errorf("after Kill: dial returns %v, and the server is %p", err, m.Server())
	}
	m.Restart()
	m.Restart()
	must(t, m.Server().Stop(t.Context()))
	m.Restart()
	put(t, m.Client, "other", "2")
	wantValue(t, own, "k", "1")
}

// The server's goroutines go on for a moment after Kill, and must not acknowledge anything then.
func TestKillLosesNoAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	m := servertest.New(t)
	for round := range 10 {
		ctx, cancel := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		var acknowledged [8]atomic.Int64 // revisions
		for i := range acknowledged {
			writers.Go(func() {
				for ctx.Err() == nil {
					if resp, err := m.Client.Put(ctx, "k", "v"); err == nil {
						acknowledged[i].Store(resp.Header.Revision)
					}
				}
			})
		}
		eventually.True(t, "writes succeed", func() bool { return acknowledged[0].Load() > 0 })
		m.Kill()
		cancel()
		writers.Wait()
		m.Restart()
		resp, err := m.Client.Get(t.Context(), "k")
		must(t, err)
		for i := range acknowledged {
			if revision := acknowledged[i].Load(); revision > resp.Header.Revision {
				t.Fatalf("round %d: revision %d was acknowledged, but the member has %d", round, revision, resp.Header.Revision)
			}
		}
	}
}

// etcd's client doesn't repeat a write that it has sent on a broken connection.
func TestClientsNoticeAKillBeforeItReturns(t *testing.T) {
	t.Parallel()
	m := servertest.New(t)
	put(t, m.Client, "k", "1")
	for range 20 {
		m.Kill()
		short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err := m.Client.Put(short, "k", "2")
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a put returns %v, and doesn't wait for the member", err)
		}
		m.Restart()
		put(t, m.Client, "k", "1")
	}
}

func TestAllMembersVote(t *testing.T) {
	t.Parallel()
	for _, n := range []int{2, 3, 6} {
		c := servertest.NewCluster(t, n)
		list, err := c.Client.MemberList(t.Context())
		must(t, err)
		for _, m := range list.Members {
			if m.IsLearner || !slices.Contains(c.Endpoints, m.ClientURLs[0]) {
				t.Errorf("%d members at %s: %v", n, c.Endpoints, m)
			}
		}
		if len(list.Members) != n {
			t.Errorf("%d members, want %d", len(list.Members), n)
		}
	}
}

func TestClusterSurvivesItsFirstLeader(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	old := c.Leader()
	old.Kill()
	if followers := c.Followers(); len(followers) != 1 || followers[0] == old || c.Leader() == old {
		t.Fatalf("after killing %s, %s leads %d members", old.Name, c.Leader().Name, len(followers))
	}
	put(t, c.Client, "k", "1")
	old.Restart()
	c.WaitReady()
	wantValue(t, old.Client, "k", "1", clientv3.WithSerializable())

	for _, m := range c.Members {
		m.Kill()
	}
	for _, m := range c.Members {
		m.Restart()
	}
	c.WaitReady()
	wantValue(t, c.Client, "k", "1")
}

func TestPartitionSeparatesMembersButNotClients(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	old := c.Leader()
	put(t, old.Client, "k", "1")
	c.Partition(old)
	next := c.Leader()
	if next == old {
		t.Fatal("Leader has returned a member without a quorum")
	}
	put(t, next.Client, "k", "2")
	wantValue(t, old.Client, "k", "1", clientv3.WithSerializable())
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if resp, err := old.Client.Get(short, "k"); err == nil {
		t.Errorf("a linearizable read without a quorum returns %v", resp)
	}
	c.Heal()
	c.WaitReady()
	wantValue(t, old.Client, "k", "2", clientv3.WithSerializable())
}

func TestOptions(t *testing.T) {
	t.Parallel()
	audit := filepath.Join(t.TempDir(), "audit.log")
	m := servertest.New(t,
		servertest.WithConfig(func(c *server.Config) { c.Auth.RootPassword, c.TLS.Auto = "secret", true }),
		servertest.WithConfig(func(c *server.Config) { c.Limits.RequestBytes, c.Audit.File = 1000, audit }),
		servertest.WithClientConfig(func(c *clientv3.Config) { c.TLS = &tls.Config{InsecureSkipVerify: true} }),
	)
	if status, err := m.Client.AuthStatus(t.Context()); err != nil || !status.Enabled || !strings.HasPrefix(m.Endpoint, "https://") {
		t.Errorf("%s: %v, %v", m.Endpoint, status, err)
	}
	if _, err := m.Client.Put(t.Context(), "k", strings.Repeat("v", 2000)); !errors.Is(err, rpctypes.ErrRequestTooLarge) {
		t.Errorf("a large put returns %v", err)
	}
	m.Restart()
	_, err := m.Client.RoleAdd(t.Context(), "auditor")
	must(t, err)
	eventually.True(t, "the audit log is a real file", func() bool {
		text, _ := os.ReadFile(audit)
		return strings.Contains(string(text), "auditor")
	})
}

// recorder is a test that the caller ends, and whose output it can read.
type recorder struct {
	testing.TB
	cleanups []func()
	failed   bool
	output   string
}

// record runs test, and then its cleanups.
func record(test func(*recorder)) *recorder {
	r := new(recorder)
	var done sync.WaitGroup
	done.Go(func() { test(r) })
	done.Wait()
	r.end()
	return r
}

// end runs the cleanups.
func (r *recorder) end() {
	for _, cleanup := range slices.Backward(r.cleanups) {
		cleanup()
	}
}

func (r *recorder) Helper()                         {}
func (r *recorder) Cleanup(f func())                { r.cleanups = append(r.cleanups, f) }
func (r *recorder) Failed() bool                    { return r.failed }
func (r *recorder) Logf(format string, args ...any) { r.output += fmt.Sprintf(format, args...) }
func (r *recorder) Fatal(args ...any)               { r.Fatalf("%s", fmt.Sprint(args...)) }

func (r *recorder) Fatalf(format string, args ...any) {
	r.failed = true
	r.Logf(format, args...)
	runtime.Goexit()
}

func TestPrintsOnlyAfterAFailure(t *testing.T) {
	t.Parallel()
	with := func(change func(*server.Config)) func(*recorder) {
		return func(r *recorder) { servertest.NewCluster(r, 3, servertest.WithConfig(change)) }
	}
	for want, test := range map[string]func(*recorder){
		"":                    func(r *recorder) { servertest.New(r).Restart() },
		"serving clients":     func(r *recorder) { servertest.New(r); r.failed = true },
		"at least one member": func(r *recorder) { servertest.NewCluster(r, 0) },
		"must keep Listen":    with(func(c *server.Config) { c.Node.DataDir = "data" }),
		"start n2: ": with(func(c *server.Config) {
			if c.Node.Name == "n2" {
				c.Metrics = "none"
			}
		}),
	} {
		if r := record(test); !strings.Contains(r.output, want) || r.failed != (want != "") || !r.failed && r.output != "" {
			t.Errorf("failed: %t, output %q; want %q", r.failed, r.output, want)
		}
	}
}

func TestLeavesNothingBehind(t *testing.T) {
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)
	t.Chdir(temp)
	goroutines := goleak.IgnoreCurrent()
	descriptors := func() int {
		open, _ := os.ReadDir("/proc/self/fd") // only Linux has it
		return len(open)
	}
	record(func(r *recorder) { servertest.New(r) }) // the runtime opens its own descriptors once
	before := descriptors()
	r := record(func(r *recorder) {
		c := servertest.NewCluster(r, 3)
		c.Client.Watch(context.Background(), "k")
		c.Members[0].Restart()
		c.Members[1].Kill()
		c.Partition(c.Members[2])
	})
	goleak.VerifyNone(t, goroutines)
	if files, _ := os.ReadDir(temp); r.failed || len(files) > 0 || descriptors() > before {
		t.Errorf("files: %v; descriptors: %d, before: %d; output: %s", files, descriptors(), before, r.output)
	}
}
