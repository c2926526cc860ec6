package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/delay"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// servers are the member processes of one system. Only one system runs at a time,
// so that its background work can't affect the measurement of the other.
type servers struct {
	system  system
	cluster cluster
	binary  string
	dir     string   // holds the data directories and logs
	leader  int      // position among the members, when the load started
	flags   []string // in addition to the system's arguments
	members []*testproc.Member
	ports   loopback.Ports // reserved for the members

	memberFlags    map[*testproc.Member][]string // override the system's arguments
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
	s := &servers{system: sys, cluster: c, binary: binary, dir: dir, flags: flags}
	names := []string{"n1", "n2", "n3"}
	if c.single {
		names = names[:1]
	}
	addrs, err := s.ports.ReserveAny(2 * len(names))
	if err != nil {
		s.kill()
		return nil, err
	}
	s.members = testproc.Members(dir, addrs, names...)
	s.memberFlags = map[*testproc.Member][]string{}
	s.syncs.Duration, s.network.Duration = c.syncDelay, c.roundTrip/2
	if c.roundTrip > 0 {
		if err := s.startRelays(); err != nil {
			s.kill()
			return nil, err
		}
	}
	for _, m := range s.members {
		m.Env = strings.Fields(c.env)
		if err := s.start(m); err != nil {
			s.kill()
			return nil, err
		}
	}
	return s, nil
}

// start starts a member that is not running.
func (s *servers) start(m *testproc.Member) (err error) {
	start := func() (<-chan struct{}, error) {
		err := m.Start(s.binary, slices.Concat(s.system.args(m, s.members), s.flags, s.memberFlags[m])...)
		return m.Done(), err
	}
	if s.cluster.syncDelay > 0 {
		err = s.syncs.Syncs(start)
	} else {
		_, err = start()
	}
	if err != nil {
		return fmt.Errorf("start %s %s: %w", s.system.name, m.Name, err)
	}
	return nil
}

// kill kills all members, waits until they have ended, and releases their ports.
func (s *servers) kill() {
	for _, m := range s.members {
		m.Kill()
	}
	for _, l := range s.relays {
		l.Close()
	}
	s.ports.Release()
}

// usage returns the total CPU time and memory of the members.
func (s *servers) usage() (measure.Usage, error) {
	sum := measure.Usage{Processes: len(s.members)}
	for _, m := range s.members {
		u, err := measure.Process(m.PID())
		if err != nil {
			return sum, errors.Join(err, m.Alive())
		}
		sum.CPU += u.CPU
		sum.RSS += u.RSS
		sum.PeakRSS += u.PeakRSS
	}
	return sum, nil
}

// allocations returns how many heap objects the members have allocated together.
func (s *servers) allocations() (sum float64, err error) {
	for _, m := range s.members {
		resp, err := (&http.Client{Timeout: opTimeout}).Get("http://" + m.Client + "/metrics")
		if err != nil {
			return 0, err
		}
		text, err := io.ReadAll(resp.Body)
		_, value, _ := strings.Cut(string(text), "\ngo_memstats_mallocs_total ")
		var n float64
		_, scanErr := fmt.Sscan(value, &n)
		if err := errors.Join(err, scanErr, resp.Body.Close()); err != nil {
			return 0, fmt.Errorf("read the allocations of %s: %w", m.Name, err)
		}
		sum += n
	}
	return sum, nil
}

// waitAlive polls ready until it returns nil. It fails if a server process exits or ctx ends first.
func (s *servers) waitAlive(ctx context.Context, ready func() error) error {
	var ps []*testproc.Process
	for _, m := range s.members {
		ps = append(ps, &m.Process)
	}
	if err := testproc.Await(ctx, ready, ps...); err != nil {
		return fmt.Errorf("%s isn't ready: %w", s.system.name, err)
	}
	return nil
}
