package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/delay"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// servers are the member processes of one system. A benchmark runs one system at a time,
// so that its background work can't affect the measurement of the other.
type servers struct {
	*testproc.Cluster
	system system
	setup  cluster
	dir    string // holds the data directories and logs
	leader int    // position among the members, when the load started

	syncs, network delay.Delay
	relays         []net.Listener
}

// cluster describes the servers that a load needs. The zero value is three members.
type cluster struct {
	single bool   // one member
	env    string // a variable for the members' environment, as NAME=value
	size   string // describes the keys that the loads store, such as "20000 keys"

	syncDelay time.Duration // added to each sync
	roundTrip time.Duration // added between the members, half in each direction
}

// startServers starts all members of one system below dir. On an error none is
// left running.
func startServers(sys system, c cluster, binary, dir string, flags ...string) (*servers, error) {
	s := &servers{system: sys, setup: c, dir: dir}
	s.syncs.Duration, s.network.Duration = c.syncDelay, c.roundTrip/2
	config, names := sys.config, []string{"n1", "n2", "n3"}
	config.Program, config.Flags = binary, slices.Concat(config.Flags, flags)
	if c.syncDelay > 0 {
		config.Wrap = s.syncs.Syncs
	}
	if c.single {
		names = names[:1]
	}
	var err error
	if s.Cluster, err = testproc.NewCluster(dir, config, names...); err != nil {
		return nil, err
	}
	for _, m := range s.Members {
		m.Env = strings.Fields(c.env)
	}
	if c.roundTrip > 0 {
		err = s.startRelays()
	}
	if err == nil {
		err = s.Start()
	}
	if err != nil {
		s.kill()
		return nil, fmt.Errorf("%s: %w", sys.name, err)
	}
	return s, nil
}

// wipe deletes the data of a member that is not running, and prepares the cluster for the member's next start. leader
// and follower are clients of the other two members.
func (s *servers) wipe(ctx context.Context, m *testproc.Member, leader, follower *clientv3.Client) error {
	if err := m.Wipe(); err != nil {
		return err
	}
	if m.Kind == testproc.KindEtcd {
		if err := rejoinEtcd(ctx, leader, m); err != nil {
			return err
		}
	}
	if !slices.Contains(m.Flags, s.system.joinFlag) {
		m.Flags = append(m.Flags, s.system.joinFlag)
	}
	// Make the follower catch up: a joining etcd exits if it contacts a member with an outdated membership.
	_, err := revision(ctx, follower)
	return err
}

// startAndRead starts a member, and waits until it serves a linearizable read of key. It tries at the given interval.
func (s *servers) startAndRead(ctx context.Context, m *testproc.Member, key string, interval time.Duration) error {
	if err := m.Start(); err != nil {
		return err
	}
	return s.awaitRead(ctx, m, key, interval)
}

// awaitRead waits until a member serves a linearizable read of key. It tries at the given interval.
func (s *servers) awaitRead(ctx context.Context, m *testproc.Member, key string, interval time.Duration) error {
	read := func(ctx context.Context) error {
		conn, err := dialWithoutRetries(m) // an old connection would wait before it reconnects
		if err != nil {
			return err
		}
		defer conn.Close()
		resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(key)})
		return expect(err, 1, (*clientv3.GetResponse)(resp))
	}
	return testproc.AwaitEvery(ctx, interval, func() error { return withTimeout(ctx, read) }, s.Processes()...)
}

// command runs a muster command against the member m, and returns its standard output and CPU time.
func command(ctx context.Context, m *testproc.Member, args ...string) ([]byte, time.Duration, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, m.Program, args...)
	cmd.Env, cmd.Stderr = append(testproc.CleanEnv(os.Environ()), "MUSTER_ENDPOINT="+m.Client), &stderr
	out, err := cmd.Output()
	if err != nil {
		return out, 0, fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	return out, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), nil
}

// kill kills all members, waits until they have ended, and releases their ports.
func (s *servers) kill() {
	s.Close()
	for _, l := range s.relays {
		l.Close()
	}
}

// usage returns the total CPU time and memory of the members.
func (s *servers) usage() (measure.Usage, error) {
	sum := measure.Usage{Processes: len(s.Members)}
	for _, m := range s.Members {
		u, err := measure.Process(m.PID())
		if err != nil {
			return sum, errors.Join(err, m.Alive())
		}
		sum.CPU += u.CPU
		sum.RSS += u.RSS
		sum.Anonymous += u.Anonymous
		sum.PeakRSS += u.PeakRSS
	}
	return sum, nil
}

// allocations returns how many heap objects the members have allocated together.
func (s *servers) allocations() (sum float64, err error) {
	for _, m := range s.Members {
		metrics := map[string]*float64{"go_memstats_mallocs_total": &sum}
		if err := addMetrics(&http.Client{Timeout: opTimeout}, "http://"+m.Client, metrics); err != nil {
			return 0, err
		}
	}
	return sum, nil
}

// addMetrics adds the named metrics of the member at url to their sums. The metrics must exist, and have no labels.
func addMetrics(c *http.Client, url string, metrics map[string]*float64) error {
	resp, err := c.Get(url + "/metrics")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	for name, sum := range metrics {
		var value float64
		_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
		if _, err := fmt.Sscan(rest, &value); err != nil {
			return fmt.Errorf("read the metric %s of %s: %w", name, url, err)
		}
		*sum += value
	}
	return nil
}

// waitAlive polls ready until it returns nil. It fails if a server process exits or ctx ends first.
func (s *servers) waitAlive(ctx context.Context, ready func() error) error {
	if err := s.Await(ctx, ready); err != nil {
		return fmt.Errorf("%s isn't ready: %w", s.system.name, err)
	}
	return nil
}
