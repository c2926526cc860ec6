package servecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"sync"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server"
)

// demoStopTime limits how long a member may take to stop.
const demoStopTime = 5 * time.Second

// demoCluster holds the members of a demo, whether or not they run.
type demoCluster struct {
	dir     string
	members []*member
	ports   *loopback.Ports                                         // reserved for the members while they don't run
	muster  func(ctx context.Context, out io.Writer, args []string) // see Options
}

type member struct {
	addrs
	joins bool // joins a cluster that an earlier demo founded

	mu    sync.Mutex
	srv   *server.Server // nil if the member doesn't run
	state string         // why it doesn't run, such as "stopped"
	wiped bool           // its data was deleted in this demo
}

// openCluster reads the members of an earlier demo in dir, and adds members until there
// are n.
func openCluster(dir string, n int) (*demoCluster, error) {
	old, err := loadAddrs(dir)
	if err != nil {
		return nil, err
	}
	c := &demoCluster{dir: dir, ports: &loopback.Ports{}}
	all, err := extendAddrs(c.ports, old, n)
	if err == nil {
		err = saveAddrs(dir, all)
	}
	if err != nil {
		c.ports.Release()
		return nil, err
	}
	for i, a := range all {
		c.members = append(c.members, &member{addrs: a, joins: len(old) > 0 && i >= len(old)})
	}
	return c, nil
}

func (c *demoCluster) start(ctx context.Context, m *member) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.srv != nil {
		return fmt.Errorf("%s is running already", m.Name)
	}
	// Make a wiped member join the other members. If it originally created the cluster alone, its old settings
	// would make it create a second cluster.
	rejoins := m.wiped && len(c.members) > 1
	cfg := muster.Config{Name: m.Name, DataDir: filepath.Join(c.dir, m.Name), Cluster: "demo", PeerListen: m.Peer}
	for _, o := range c.members {
		if !o.joins || rejoins {
			cfg.Seeds = append(cfg.Seeds, o.Peer)
		}
	}
	if cfg.JoinOnly = m.joins || rejoins; len(cfg.Seeds) == 1 && !cfg.JoinOnly {
		cfg.Seeds, cfg.Single = nil, true
	}
	srv, err := server.Start(ctx, server.Config{Listen: m.Client, Node: cfg})
	if err != nil {
		m.state = "failed"
		return fmt.Errorf("start %s: %w", m.Name, err)
	}
	m.srv = srv
	go func() {
		<-srv.Done()
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.srv == srv { // it ended by itself
			m.srv, m.state = nil, "ended"
			if err := srv.Err(); err != nil {
				m.state = "ended: " + err.Error()
			}
		}
	}()
	return nil
}

// detach sets the member's displayed state and returns its server, which the caller must stop.
// If the member is not running, detach does nothing and returns nil.
func (m *member) detach(state string) *server.Server {
	m.mu.Lock()
	defer m.mu.Unlock()
	srv := m.srv
	if srv != nil {
		m.srv, m.state = nil, state
	}
	return srv
}

// close ends all members at once, without a transfer of leadership.
func (c *demoCluster) close() error {
	errs := make([]error, len(c.members))
	wait.Each(c.members, func(i int, m *member) {
		if srv := m.detach("stopped"); srv != nil {
			errs[i] = srv.Close()
		}
	})
	c.ports.Release()
	return errors.Join(errs...)
}

// view holds the state of each member at one moment.
type view []struct {
	name, client string
	state        string          // such as "leader", "follower (learner)" or "killed"
	status       *cluster.Status // nil if the member doesn't run
	reason       string          // what it waits for
}

func (c *demoCluster) view() view {
	v := make(view, len(c.members))
	for i, m := range c.members {
		m.mu.Lock()
		srv, l := m.srv, &v[i]
		l.name, l.client, l.state = m.Name, m.Client, m.state
		m.mu.Unlock()
		if srv == nil {
			continue
		}
		l.status = srv.Status()
		l.state = l.status.State
		if l.status.Self.Role == cluster.Learner {
			l.state += " (learner)"
		}
		if why := srv.Why(); len(why) > 0 {
			l.reason = why[0].Text
		}
	}
	return v
}
