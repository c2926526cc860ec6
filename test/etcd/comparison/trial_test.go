package comparison

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/delay"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/test/etcd/internal/system"
)

// conditions describes a cluster and its machines. The zero value is a fast machine with two processors, and no users.
type conditions struct {
	slowSyncs    bool // each sync takes 20 ms
	slowReads    bool // each read of a file takes 50 ms; etcd maps its file into memory, and doesn't notice
	slowLink     bool // each connection of a client carries 2 MB/s, with a round trip of 10 ms
	oneProcessor bool
	smallMemory  bool // Go's memory limit is 192 MiB, as muster sets it in a container of 256 MiB

	login        login
	authDisabled bool // the users exist, but authentication is not enabled yet
}

// A trial is one scenario on one server.
type trial struct {
	*counts
	t           *testing.T
	cluster     *system.Cluster
	endpoints   []string               // for the clients, as host:port
	admin       *clientv3.Client       // of the root user
	tls         map[string]*tls.Config // by user, if clients have certificates
	disk        delay.Delay
	conditions  conditions
	awaitOthers func() // waits until the trials that run at the same time have called it too

	monitor    monitor
	quiet      quietClients
	activities activities
	totals     []func() map[string]int // each returns what a client has counted itself, by measure

	ctx     context.Context // ends when the clients must stop
	cancel  context.CancelFunc
	clients sync.WaitGroup
}

// startTrial starts a cluster under the scenario's conditions, and ages it.
func startTrial(t *testing.T, s scenario, kind system.Kind, seen *counts, awaitOthers func()) *trial {
	r := &trial{counts: seen, t: t, conditions: s.conditions, awaitOthers: awaitOthers, monitor: monitor{}}
	r.activities.succeeded, r.activities.counted = map[activity]time.Time{}, map[[2]string]bool{}
	r.cluster = system.Start(t, r.configure(kind, s.conditions), s.members)
	r.endpoints = r.cluster.Endpoints()
	if s.conditions.slowLink {
		link := &delay.Delay{Duration: 5 * time.Millisecond, BytesPerSecond: 2e6}
		for i, target := range r.endpoints {
			l, err := (&net.ListenConfig{Control: likeEthernet}).Listen(t.Context(), "tcp", testproc.AnyPort)
			r.must(err)
			t.Cleanup(func() { l.Close() })
			go link.Relay(l, target)
			r.endpoints[i] = l.Addr().String()
		}
	}
	r.ctx, r.cancel = context.WithCancel(t.Context())
	t.Cleanup(r.clients.Wait)
	r.admin = r.connect(rootUser, r.endpoints)
	if s.conditions.login != anonymous {
		r.addUsers()
		if !s.conditions.authDisabled {
			r.enableAuth()
		}
	}
	r.age()
	r.beginCounting()
	return r
}

// beginCounting forgets what has happened so far.
func (r *trial) beginCounting() {
	r.reset()
	r.addTotals(-1)
	r.monitor = monitor{}
	r.scrape()
	r.beginEvent()
	r.activities.mu.Lock()
	defer r.activities.mu.Unlock()
	r.activities.requests = 0
}

// addTotals adds the clients' own counts, or subtracts them if sign is -1.
func (r *trial) addTotals(sign int) {
	for _, totals := range r.totals {
		for measure, n := range totals() {
			r.add(measure, sign*n)
		}
	}
}

// likeEthernet gives a socket small packets and a small buffer. With loopback's defaults, the kernel would take megabytes
// from a client at once, and the client's requests would not compete for the link.
func likeEthernet(_, _ string, c syscall.RawConn) (err error) {
	controlErr := c.Control(func(fd uintptr) {
		err = errors.Join(
			syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1460),
			syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 32<<10))
	})
	return errors.Join(controlErr, err)
}

// configure returns the kind of server that runs under the conditions.
func (r *trial) configure(kind system.Kind, c conditions) system.Kind {
	if c.slowSyncs || c.slowReads {
		ended := make(chan struct{})
		close(ended)
		err := r.disk.Syncs(func() (<-chan struct{}, error) { return ended, nil })
		if err != nil && os.Getenv(requireClients) == "" {
			r.t.Skipf("this machine can't slow a disk down: %v", err)
		}
	}
	switch {
	case c.slowSyncs:
		r.disk.Duration = 20 * time.Millisecond
		kind = kind.Wrapped(r.disk.Syncs)
	case c.slowReads:
		r.disk.Duration = 50 * time.Millisecond
		kind = kind.Wrapped(r.disk.Reads)
	}
	if c.smallMemory {
		kind = kind.Env("GOMEMLIMIT=192MiB")
	}
	kind = r.configureLogins(kind).With("--metrics=extensive")
	if c.oneProcessor {
		return kind.Env("GOMAXPROCS=1")
	}
	return kind.Env("GOMAXPROCS=2") // so that a larger machine finds the same faults
}

// finish counts what the metrics show and what has become of the quiet clients. It then stops all clients.
func (r *trial) finish() {
	for _, m := range r.cluster.Members {
		r.must(m.Alive())
	}
	r.addTotals(1)
	r.scrape()
	r.countMetrics()
	r.wakeQuietClients()
	r.cancel()
	r.clients.Wait()
}

func (r *trial) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// leader waits until a running member says that it leads, and returns that member.
func (r *trial) leader() (leader *testproc.Member) {
	eventually.NoError(r.t, "a member leads", func() error {
		i := slices.IndexFunc(r.cluster.Members, func(m *testproc.Member) bool {
			s, err := memberStatus(m)
			return err == nil && s.Leader == s.Header.MemberId
		})
		if i < 0 {
			return errors.New("none does")
		}
		leader = r.cluster.Members[i]
		return nil
	})
	return leader
}

func memberStatus(m *testproc.Member) (*pb.StatusResponse, error) {
	conn, err := m.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
}

// restart starts a member that has ended, and waits until it serves.
func (r *trial) restart(m *testproc.Member) {
	r.must(m.Start())
	r.must(m.WaitReady())
}

// together calls f n times at once, and waits for all calls.
func together(n int, f func(i int)) {
	var wg sync.WaitGroup
	start := make(chan struct{})
	for i := range n {
		wg.Go(func() {
			<-start
			f(i)
		})
	}
	close(start)
	wg.Wait()
}
