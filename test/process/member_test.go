package process

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/depth"
	poll "github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/race"
	"github.com/musterhq/muster/internal/testkit/testproc"
	_ "github.com/musterhq/muster/server" // see testproc.Muster
)

// patience is how long a test waits for something that must happen. It is long
// because the machine may be busy.
const patience = 2 * time.Minute

// attempt is the timeout of a request that is repeated if it fails.
const attempt = 20 * time.Second

// longTimeout is a flag for client commands, whose default is too short for a busy machine.
const longTimeout = "--timeout=1m"

func TestMain(m *testing.M) {
	// Under the race detector, the members have it too. Only the tests that do many things at once run, slow or not.
	tests := []any{
		TestGrowUnderLoad, TestGrowAndKillUnderLoad, TestOneTokenUnderLoad, TestSnapshotUnderLoadThenRestore,
		TestRequestsAreLinearizable, TestWatchesOutliveMembers,
	}
	if depth.Full() {
		tests = append(tests,
			TestUsersOverRestarts, TestRolledBackOrClonedDisk, TestAllDisksWipedButAPin, TestDiskThatKeepsFailing,
			TestDiskFull, TestDiskFullDuringSnapshotInstall, TestLeaderOnAFullDisk, TestSaveAndRestoreOnAFullDisk,
			TestOneFullDiskFailsNoPut, TestSlowDiskCarriesABurstOfLargePuts, TestLeaderWhoseDiskStalls,
			TestStopWhileStartingOnAStalledDisk, TestLogCompactedNeedsSnapshot, TestSnapshotStreamCutOrReportLost,
			TestInterruptedSnapshotCommandsLeaveNoFiles, TestSnapshotsPassBetweenReleases, TestReleasedSnapshotFile,
			TestReleasedNativeSnapshotFile, TestReleasedSnapshotFileWithQuotas)
	}
	depth.RaceOnly(tests...)
	if race.Enabled {
		os.Setenv("TEST_SLOW", "1")
	}
	os.Exit(testproc.RunTests(m))
}

// member is one process and what it needs to be started again.
type member struct {
	*testproc.Member
	t   *testing.T
	tls *tls.Config // for clients; nil: plain text
}

// newMember reserves ports and chooses a directory; it starts nothing. It is for members whose addresses are
// needed before they start, or that restart at the same addresses.
func newMember(t *testing.T, name string, args ...string) *member {
	t.Helper()
	config := testproc.Config{Program: testproc.Muster(t), Flags: args}
	return &member{Member: testproc.NewMember(t, t.TempDir(), name, config), t: t}
}

// startSingle starts the only member of a new cluster on ports that the kernel chooses, and waits until it has
// reported them. The ports are free for others when the process ends, so the member must not be restarted.
func startSingle(t *testing.T, name string, args ...string) *member {
	t.Helper()
	config := testproc.Config{Program: testproc.Muster(t), Flags: append([]string{"--single"}, args...)}
	m := &member{Member: testproc.MemberAt(t.TempDir(), name, testproc.AnyPort, testproc.AnyPort, config), t: t}
	m.start()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var err error
	if m.Client, m.Peer, err = m.Addresses(ctx); err != nil {
		t.Fatal(err)
	}
	return m
}

// founders returns n members that share one seed list.
func founders(t *testing.T, n int) []*member {
	var ms []*member
	var seeds []string
	for i := range n {
		ms = append(ms, newMember(t, fmt.Sprint("n", i+1)))
		seeds = append(seeds, ms[i].Peer)
	}
	for _, m := range ms {
		m.Flags = []string{"--seeds", strings.Join(seeds, ",")}
	}
	return ms
}

// formed starts a three-member cluster and waits until it has a leader.
func formed(t *testing.T) []*member {
	t.Helper()
	ms := founders(t, 3)
	for _, m := range ms {
		m.start()
	}
	ready(t, ms...)
	return ms
}

// follower returns a member of ms other than leader.
func follower(ms []*member, leader *member) *member {
	if ms[0] == leader {
		return ms[1]
	}
	return ms[0]
}

// start runs the process; it is killed at the end of the test at the latest.
func (m *member) start(extra ...string) {
	m.t.Helper()
	m.run(append(m.Args(), extra...)...)
}

// startWithEtcdFlags is like start, but passes the name, directory and addresses as etcd's flags, and leaves m.Flags out.
func (m *member) startWithEtcdFlags(extra ...string) {
	m.t.Helper()
	asEtcd := *m.Member
	asEtcd.Kind, asEtcd.Flags = testproc.KindMusterAsEtcd, extra
	m.run(asEtcd.Args()...)
}

// run runs the process by this command line.
func (m *member) run(args ...string) {
	m.t.Helper()
	if err := m.Run(args...); err != nil {
		m.t.Fatal(err)
	}
	m.KillAtEnd(m.t) // before the test removes what it has set up for this run
	m.t.Cleanup(func() {
		if m.t.Failed() {
			m.t.Logf("%s says: %s", m.Name, m.why())
		}
	})
}

// term asks the process to stop and waits for its exit code.
func (m *member) term() int {
	m.t.Helper()
	m.Signal(syscall.SIGTERM)
	return m.exit()
}

// exit waits for the process to end by itself.
func (m *member) exit() int {
	m.t.Helper()
	if err := m.Wait(patience); err != nil {
		m.t.Fatal(err)
	}
	return m.ExitCode()
}

// get decodes the JSON response to a GET request on the member's client port.
func (m *member) get(path string, into any) error {
	c, scheme := http.Client{Timeout: attempt}, "http://"
	if m.tls != nil {
		c.Transport, scheme = &http.Transport{TLSClientConfig: m.tls, DisableKeepAlives: true}, "https://"
	}
	resp, err := c.Get(scheme + m.Client + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, into)
}

func (m *member) status() (cluster.Status, error) {
	var s cluster.Status
	err := m.get("/v1/status", &s)
	return s, err
}

// why returns the reasons that the member gives for what it waits for, as JSON. If
// the member doesn't answer, it returns the text of the error.
func (m *member) why() string {
	var raw json.RawMessage
	if err := m.get("/v1/why", &raw); err != nil {
		return err.Error()
	}
	return string(raw)
}

// eventually waits until ok returns true. The string describes the condition in the failure message.
var eventually = poll.True

// ready waits until each member knows a leader and is in the same cluster.
func ready(t *testing.T, ms ...*member) cluster.ClusterID {
	t.Helper()
	var id cluster.ClusterID
	for _, m := range ms {
		var s cluster.Status
		eventually(t, m.Name+" is ready", func() bool {
			var err error
			s, err = m.status()
			return err == nil && s.Stage == "member" && s.Leader != 0 && s.Self.Role != 0 && s.Applied > 0
		})
		if id.IsZero() {
			id = s.ClusterID
		}
		if s.ClusterID != id {
			t.Fatalf("%s is in cluster %s, others in %s", m.Name, s.ClusterID, id)
		}
	}
	return id
}

// voters waits until m sees n voters.
func voters(t *testing.T, m *member, n int) {
	t.Helper()
	eventually(t, fmt.Sprintf("%d voters", n), func() bool {
		s, err := m.status()
		got := 0
		for _, x := range s.Members {
			if x.Role == cluster.Voter {
				got++
			}
		}
		return err == nil && got == n && !s.Joint
	})
}

// leader returns the member that reports itself as the leader.
func leader(t *testing.T, ms []*member) *member {
	t.Helper()
	var found *member
	eventually(t, "one of them leads", func() bool {
		for _, m := range ms {
			if s, err := m.status(); err == nil && s.Leader != 0 && s.Leader == s.Self.ID {
				found = m
				return true
			}
		}
		return false
	})
	return found
}

// clientConfig returns the configuration of an etcd client for the given members, which must have the same token or none.
func clientConfig(ms ...*member) clientv3.Config {
	config := clientv3.Config{Logger: zap.NewNop(), TLS: ms[0].tls}
	for _, m := range ms {
		config.Endpoints = append(config.Endpoints, m.Client)
	}
	if config.TLS != nil {
		config.DialOptions = []grpc.DialOption{grpc.WithAuthority(config.TLS.ServerName)}
	}
	return config
}

// dial returns an etcd client for the given members.
func dial(t *testing.T, ms ...*member) *clientv3.Client {
	t.Helper()
	config := clientConfig(ms...)
	config.DialTimeout = 5 * time.Second
	c, err := clientv3.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() }) // nothing to learn from it
	return c
}

// retryUnavailable calls request until it succeeds. On a busy machine an election can
// interrupt any request, so the code Unavailable is retried. Other errors fail the test.
func retryUnavailable(t *testing.T, what string, request func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	eventually(t, what, func() bool {
		err := request(ctx)
		if err == nil {
			return true
		}
		code := status.Code(err)
		if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
			code = e.Code()
		}
		if code != codes.Unavailable {
			t.Fatalf("%s: %v", what, err)
		}
		t.Logf("%s: %v; retrying", what, err)
		return false
	})
}

// put writes a key at least once.
func put(t *testing.T, c *clientv3.Client, key, value string) {
	t.Helper()
	retryUnavailable(t, "put "+key, func(ctx context.Context) error {
		_, err := c.Put(ctx, key, value)
		return err
	})
}

// get returns the value of a key by a linearizable read, or "" if there is no such key.
func get(t *testing.T, c *clientv3.Client, key string) string {
	t.Helper()
	var r *clientv3.GetResponse
	retryUnavailable(t, "get "+key, func(ctx context.Context) (err error) {
		r, err = c.Get(ctx, key)
		return err
	})
	if len(r.Kvs) == 0 {
		return ""
	}
	return string(r.Kvs[0].Value)
}

// muster runs a client command and returns its output and exit code.
func muster(t *testing.T, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if slices.Contains(args, "--endpoint") {
		args = append(slices.Clip(args), longTimeout)
	}
	out, err := exec.CommandContext(ctx, testproc.Muster(t), args...).CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("muster %v: %v", args, err)
	}
	code := 0
	if exit != nil {
		code = exit.ExitCode()
	}
	return string(out), code
}
