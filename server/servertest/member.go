package servertest

import (
	"context"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server"
	kit "github.com/musterhq/muster/server/internal/testkit/servertest"
)

// Member is a server and its data. Its fields stay valid across restarts.
type Member struct {
	Name string
	// Endpoint is the URL of the client port, such as http://127.0.0.1:12345. It refuses connections while the member
	// is down.
	Endpoint string
	// Client is connected only to this member, as root if Auth.RootPassword is set. It is closed when the test ends.
	Client *clientv3.Client

	cluster *Cluster
	host    *kit.Host
	conns   atomic.Int64 // the number of connections that this package's clients have open to the member
}

// Server returns the running server, or nil while the member is down. Each restart creates a new one.
func (m *Member) Server() *server.Server { return m.host.Server() }

// Kill ends the member as SIGKILL would: it finishes no request, tells no other member, and writes nothing more to
// its data directory. Kill does nothing if the member is down. It may be called from any goroutine.
func (m *Member) Kill() {
	m.host.KillAndWait()
	// Wait until the clients notice the crash. Otherwise the test's next write could go to this member and fail.
	for began := time.Now(); m.conns.Load() > 0 && time.Since(began) < eventually.Timeout; {
		time.Sleep(time.Millisecond)
	}
}

// Restart kills the member if it runs, and starts it with its data. It returns when the client port is open. It doesn't
// wait for a leader, because the member may lack a quorum; see [Cluster.WaitReady].
func (m *Member) Restart() {
	m.cluster.t.Helper()
	m.Kill()
	m.start()
}

func (m *Member) start() {
	m.cluster.t.Helper()
	if err := m.host.Start(); err != nil {
		m.cluster.t.Fatalf("servertest: start %s: %v", m.Name, err)
	}
}

// await calls wait with the member's server, and fails the test if wait returns an error. what describes the condition.
func (m *Member) await(what string, wait func(context.Context, *server.Server) error) {
	m.cluster.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), eventually.Timeout)
	defer cancel()
	if s := m.Server(); s == nil {
		m.cluster.t.Fatalf("servertest: %s has stopped: %v", m.Name, m.host.Err())
	} else if err := wait(ctx, s); err != nil {
		m.cluster.t.Fatalf("servertest: waiting until %s: %s: %v", what, m.Name, err)
	}
}

// leads reports whether the member is the leader, and a quorum has just confirmed that.
func (m *Member) leads() bool {
	s := m.Server()
	if s == nil || s.Status().State != "leader" {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	_, err := s.Node().ReadIndex(ctx)
	return err == nil && s.Status().State == "leader"
}
