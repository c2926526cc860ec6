package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/soak"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/internal/wait"
)

const (
	downtime        = 10 * time.Second // of a member; longer than an election, and than the timeouts of requests
	recoveryTimeout = 2 * time.Minute  // for each step of the recovery from a fault
)

// faulty is the position of the member that suffers all faults. The other two keep their processes, because a restart
// would hide a leak. The first usually leads, and the second takes muster's backups.
const faulty = 2

// injectFaults carries out the schedule of faults. While it runs, no other goroutine may use the members' processes.
func (t *soakTest) injectFaults(ctx context.Context) error {
	for _, f := range soak.Schedule(t.seed, t.duration, t.period()) {
		if err := t.inject(ctx, f); err != nil {
			return fmt.Errorf("%s the %s at %v: %w", f.Action, f.Role, f.At.Round(time.Second), err)
		}
	}
	return nil
}

// inject carries out a fault at its time, and checks that the cluster recovers. The first member leads, except
// around a fault of the leader.
func (t *soakTest) inject(ctx context.Context, f soak.Fault) error {
	leader := 0
	if f.Role == soak.Leader {
		leader = faulty
	}
	for _, at := range []time.Duration{f.At - t.period()/10, f.At} {
		if err := errors.Join(wait.Sleep(ctx, at-time.Since(t.begin)), alive(t.srv.Members)); err != nil {
			return err
		}
		if err := t.moveLeader(ctx, t.probes, leader); err != nil {
			return err
		}
	}
	f.At = time.Since(t.begin)
	if err := t.record(func(r *soak.Run) { r.Faults = append(r.Faults, f) }); err != nil {
		return err
	}
	name := t.srv.Members[faulty].Name
	t.log.Printf("%s the %s %s", f.Action, f.Role, name)
	if err := t.interrupt(ctx, f); err != nil {
		return err
	}
	back := time.Now()
	if err := t.awaitVoters(ctx); err != nil {
		return fmt.Errorf("the cluster has not recovered: %w", err)
	}
	t.log.Printf("%s has recovered in %v", name, time.Since(back).Round(heartbeat))
	if err := t.moveLeader(ctx, t.probes, 0); err != nil {
		return err
	}
	return t.checkAgreement(ctx)
}

// interrupt takes a member down, and lets it run again after the downtime.
func (t *soakTest) interrupt(ctx context.Context, f soak.Fault) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	m := t.srv.Members[faulty]
	switch f.Action {
	case soak.Kill, soak.Wipe:
		m.Kill()
	case soak.Pause:
		m.Signal(syscall.SIGSTOP)
	case soak.Restart:
		if err := m.Stop(time.Minute); err != nil {
			return err
		}
		if m.ExitCode() > 0 {
			return fmt.Errorf("exit code %d after SIGTERM: %s", m.ExitCode(), m.LastLines(10))
		}
	}
	// Once the others have had time for an election, the first member leads again. A leader of muster hands the backups
	// to a follower, and the second member is now the only one.
	err := cmp.Or(wait.Sleep(ctx, downtime/2), t.moveLeader(ctx, t.probes[:faulty], 0), wait.Sleep(ctx, downtime/2))
	if err != nil {
		return err
	}
	switch f.Action {
	case soak.Pause:
		m.Signal(syscall.SIGCONT)
		return nil
	case soak.Wipe:
		if err := t.srv.wipe(ctx, m, t.probes[0], t.probes[1]); err != nil {
			return err
		}
	}
	return m.Start()
}

// alive returns an error if a member has exited.
func alive(members []*testproc.Member) (err error) {
	for _, m := range members {
		err = errors.Join(err, m.Alive())
	}
	return err
}

// await polls ready until it returns nil. It fails if a running member exits, or after recoveryTimeout.
func (t *soakTest) await(ctx context.Context, ready func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	running := slices.DeleteFunc(t.srv.Processes(), func(p *testproc.Process) bool { return !p.Running() })
	return testproc.AwaitEvery(ctx, 2*heartbeat, func() error { return ready(ctx) }, running...)
}

// moveLeader waits until the members of the probes agree on a leader, and moves the leadership to the given position.
func (t *soakTest) moveLeader(ctx context.Context, probes []*clientv3.Client, to int) error {
	return t.await(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, opTimeout)
		defer cancel()
		leader, err := leaderOf(ctx, probes)
		if err != nil || leader.at == to {
			return err
		}
		list, err := probes[to].MemberList(ctx)
		if err == nil {
			_, err = probes[leader.at].MoveLeader(ctx, list.Header.MemberId)
		}
		return errors.Join(fmt.Errorf("%s is not the leader", t.srv.Members[to].Name), err)
	})
}

// awaitVoters waits until each member accepts a write, is a voter, and reports no alarm or other error.
func (t *soakTest) awaitVoters(ctx context.Context) error {
	return t.awaitEach(ctx, func(ctx context.Context, c *clientv3.Client) error {
		c.ActiveConnection().ResetConnectBackoff()
		return withTimeout(ctx, func(ctx context.Context) error {
			if _, err := c.Put(ctx, "bench/ready", ""); err != nil {
				return err
			}
			status, err := c.Status(ctx, c.Endpoints()[0])
			if err == nil && (status.IsLearner || len(status.Errors) > 0) {
				err = fmt.Errorf("learner: %t, errors: %q", status.IsLearner, status.Errors)
			}
			return err
		})
	})
}

// awaitEach calls await with the client of each member in turn.
func (t *soakTest) awaitEach(ctx context.Context, ready func(context.Context, *clientv3.Client) error) error {
	for i, c := range t.probes {
		if err := t.await(ctx, func(ctx context.Context) error { return ready(ctx, c) }); err != nil {
			return fmt.Errorf("%s: %w", t.srv.Members[i].Name, err)
		}
	}
	return nil
}

// checkStored returns an error unless each member has the last value of each updated object.
func (t *soakTest) checkStored(ctx context.Context, u *updater) error {
	return t.awaitEach(ctx, func(ctx context.Context, c *clientv3.Client) error {
		resp, err := c.Get(ctx, u.prefix, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		return u.verifyStored(resp.Kvs)
	})
}

// checkAgreement returns an error unless all members have the same hash of their keys and history.
func (t *soakTest) checkAgreement(ctx context.Context) error {
	var hashes []uint32
	err := t.await(ctx, func(ctx context.Context) error {
		rev, err := revision(ctx, t.probes[0])
		if err != nil {
			return err
		}
		hashes = nil
		var compacted int64
		for i, c := range t.probes {
			resp, err := c.HashKV(ctx, c.Endpoints()[0], rev)
			if err != nil {
				return err
			}
			if i > 0 && resp.CompactRevision != compacted {
				return errors.New("the members have compacted at different revisions")
			}
			hashes, compacted = append(hashes, resp.Hash), resp.CompactRevision
		}
		return nil
	})
	if err == nil && slices.Min(hashes) != slices.Max(hashes) {
		err = fmt.Errorf("the members disagree: their hashes are %x", hashes)
	}
	return err
}
