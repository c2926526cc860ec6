package system

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// Patience is the timeout for anything that a test waits for. It is generous because the
// machine may be busy.
const Patience = time.Minute

// Cluster is a test cluster of etcd or muster processes.
type Cluster struct {
	Kind    Kind
	Members []*Member
}

// Member is a server process in a [Cluster]. It can be stopped and restarted.
type Member struct {
	*testproc.Member
	kind   Kind
	binary string
	all    []*testproc.Member
	wiped  bool
}

// Start starts a cluster of n members and waits until every member serves linearizable
// reads. The members are killed when the test ends.
func Start(t testing.TB, kind Kind, n int) *Cluster {
	t.Helper()
	binary, err := kind.Build()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for i := range n {
		names = append(names, fmt.Sprint("n", i+1))
	}
	all := testproc.Members(t.TempDir(), loopback.Addrs(t, 2*n), names...)
	c := &Cluster{Kind: kind}
	for _, m := range all {
		m.Env = append([]string{"MUSTER_BCRYPT_COST=4"}, kind.env...) // as etcd's flag
		started := &Member{Member: m, kind: kind, binary: binary, all: all}
		c.Members = append(c.Members, started)
		t.Cleanup(m.Kill)
		if err := started.Start(); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range c.Members {
		if err := m.WaitReady(); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// Endpoints returns the client addresses of the members, in the order of c.Members.
func (c *Cluster) Endpoints() []string {
	var out []string
	for _, m := range c.Members {
		out = append(out, m.Client)
	}
	return out
}

// Start starts the member's process. A restarted member keeps its data directory.
func (m *Member) Start() error { return m.start(m.kind.args(m)) }

// StartUnreachable is like Start, but the member listens for its peers on addr. It still advertises its peer address,
// so the others can't connect to it.
func (m *Member) StartUnreachable(addr string) error {
	flags := []string{"--peer-listen=" + addr, "--peer-advertise=" + m.Peer}
	if m.kind.Name == Etcd.Name {
		flags = []string{"--listen-peer-urls=http://" + addr}
	}
	return m.start(append(m.kind.args(m), flags...))
}

// StartWithPeers is like Start, but gives the member other peer addresses for all members of the cluster, including
// itself. Its client address doesn't change.
func (m *Member) StartWithPeers(addrs []string) error {
	changed := *m
	changed.all = nil
	for i, old := range m.all {
		moved := &testproc.Member{Name: old.Name, Dir: old.Dir, Client: old.Client, Peer: addrs[i]}
		changed.all = append(changed.all, moved)
		if old == m.Member {
			changed.Member = moved
		}
	}
	return m.start(m.kind.args(&changed))
}

func (m *Member) start(args []string) error {
	args = slices.Concat(args, m.kind.flags)
	if m.kind.wrap == nil {
		return m.Member.Start(m.binary, args...)
	}
	return m.kind.wrap(func() (<-chan struct{}, error) {
		err := m.Member.Start(m.binary, args...)
		return m.Done(), err
	})
}

// Wipe deletes the data directory of a member that doesn't run. At its next start, the member joins the cluster.
func (m *Member) Wipe() error {
	m.wiped = true
	return os.RemoveAll(m.Dir)
}

// Binary returns the path of the member's executable.
func (m *Member) Binary() string { return m.binary }

// Stop sends SIGTERM and waits until the process has exited.
func (m *Member) Stop() error { return m.Member.Stop(Patience) }

// Dial returns a gRPC connection to this member only.
func (m *Member) Dial() (*grpc.ClientConn, error) {
	creds, err := m.kind.credentials()
	if err != nil {
		return nil, err
	}
	return grpc.NewClient("passthrough:///"+m.Client, grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
}

// WaitReady waits until the member responds to a linearizable read. An error for missing
// authentication or for corrupt data also counts as a response.
func (m *Member) WaitReady() error {
	conn, err := m.Dial()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	return testproc.Await(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("ready")}, grpc.WaitForReady(true))
		switch status.Code(err) {
		case codes.OK, codes.InvalidArgument, codes.DataLoss:
			return nil
		}
		return err
	}, &m.Process)
}
