package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/loopback"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

// servers are the three member processes of one system. Only one system runs at a time,
// so that its background work can't affect the measurement of the other.
type servers struct {
	system  system
	members []*testproc.Member
	ports   loopback.Ports // reserved for the members
}

const memberCount = 3

// startServers starts all members of one system below dir. On an error none is
// left running.
func startServers(sys system, binary, dir string) (*servers, error) {
	s := &servers{system: sys}
	addrs, err := s.ports.ReserveAny(2 * memberCount)
	if err != nil {
		s.kill()
		return nil, err
	}
	s.members = testproc.Members(dir, addrs, "n1", "n2", "n3")
	for _, m := range s.members {
		if err := m.Start(binary, sys.args(m, s.members)...); err != nil {
			s.kill()
			return nil, fmt.Errorf("start %s %s: %w", sys.name, m.Name, err)
		}
	}
	return s, nil
}

// kill kills all members, waits until they have ended, and releases their ports.
func (s *servers) kill() {
	for _, m := range s.members {
		m.Kill()
	}
	s.ports.Release()
}

// usage returns the total CPU time and memory of the members.
func (s *servers) usage() (measure.Usage, error) {
	var sum measure.Usage
	for _, m := range s.members {
		u, err := measure.Process(m.PID())
		if err != nil {
			return sum, errors.Join(err, m.Alive())
		}
		sum.CPU += u.CPU
		sum.RSS += u.RSS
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

// waitAlive calls ready until it succeeds, a process ends, or ctx does.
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
