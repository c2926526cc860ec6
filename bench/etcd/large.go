package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/internal/wait"
)

const (
	historyPercent = 20 // share of the large store's values that are older versions
	largeRate      = 50 // updates per second; they leave most of two cores to the step that is timed
	stepTimeout    = 30 * time.Minute
)

// largeStore is a cluster with gigabytes of objects and their history.
type largeStore struct {
	*rig
	srv     *servers
	objects objects
	values  int // in all versions
}

// large returns the suite that times maintenance operations on a large store.
func (s settings) large() suite {
	filling := fillTime((s.largeMB + s.largeEtcdMB) / 2)
	largeStep := func(name string, takes time.Duration, step largeFunc) load {
		return storeStep("large store: "+name, takes, s.largeSize, step)
	}
	return suite{
		name: "large",
		about: fmt.Sprintf("3 member processes, values of 10 KB of which %d %% are history, "+
			"%d updates a second except during the fill", historyPercent, largeRate),
		once: true,
		prepare: func(_ context.Context, s settings, dir string) error {
			return s.checkDisk(dir, "-large-mb and -large-etcd-mb", func(sys system) int64 {
				return int64(sys.largeDisk * float64(s.largeSize(sys.name)))
			})
		},
		write: measure.WriteColumns(measure.Stored, measure.Seconds, measure.P50, measure.P99, measure.Failed,
			measure.CPUSeconds, measure.Device, measure.MemberPeak, measure.MemberDisk),
		loads: []load{
			largeStep("fill", filling, largeStore.fill),
			largeStep("steady updates", s.duration, largeStore.update),
			largeStep("restart after kill -9", filling/20, onFollower(largeStore.restart)),
			largeStep("replace a member", filling/10, onFollower(largeStore.replace)),
			largeStep("save a snapshot", filling/5, onFollower(largeStore.save)),
		},
	}
}

// largeSize returns the megabytes of values in the large store of a system.
func (s settings) largeSize(system string) int {
	if system == "etcd" {
		return s.largeEtcdMB
	}
	return s.largeMB
}

// checkDisk returns an error if the disk is too small for a system. flags names the flags that set the size.
func (s settings) checkDisk(dir, flags string, megabytes func(system) int64) error {
	free, err := measure.FreeBytes(dir)
	if err != nil {
		return err
	}
	const logsMB = 3000
	for _, name := range s.systems {
		sys, err := systemOf(name)
		if err != nil {
			return err
		}
		if need := megabytes(sys) + logsMB; need > free/megabyte {
			return fmt.Errorf("the large store of %s needs about %d MB, but %s has %d MB free; "+
				"lower %s, or set -data-dir", name, need, filepath.Dir(dir), free/megabyte, flags)
		}
	}
	return nil
}

// largeFunc measures one step on the large store.
type largeFunc func(largeStore, context.Context, *measure.Sample) error

func storeStep(name string, takes time.Duration, megabytes func(system string) int, step largeFunc) load {
	run := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
		size := megabytes(srv.system.name)
		l := largeStore{rig: r, srv: srv, objects: bulkObjects(size)}
		l.values = l.objects.keys
		l.objects.keys -= l.values * historyPercent / 100
		err := step(l, ctx, sample)
		sample.StoredBytes = int64(size) * megabyte
		return err
	}
	return scenario(name, "updates", takes, run)
}

func (l largeStore) fill(ctx context.Context, sample *measure.Sample) error {
	return l.record(ctx, l.srv, sample, func() (measure.Window, error) { return l.bulkFill(ctx, l.srv, l.objects, l.values) })
}

// updater fills the store if necessary, and returns a warmed-up client that updates its keys.
func (l largeStore) updater(ctx context.Context) (*updater, error) {
	if _, err := l.bulkFill(ctx, l.srv, l.objects, l.values); err != nil {
		return nil, err
	}
	u, err := l.prepareUpdates(ctx, l.srv, l.objects)
	if err == nil {
		_, err = u.run(ctx, largeRate, l.warmUp)
	}
	return u, err
}

func (l largeStore) update(ctx context.Context, sample *measure.Sample) error {
	u, err := l.updater(ctx)
	if err != nil {
		return err
	}
	return l.recordUntilIdle(ctx, l.srv, sample, func() (measure.Window, error) { return u.run(ctx, largeRate, l.duration) })
}

// onFollower returns a benchmark step that runs f on one follower while the other members receive updates. It picks the
// follower that has no watches. The step writes no CPU profiles, since f may stop a process.
func onFollower(f func(largeStore, context.Context, *testproc.Member) error) largeFunc {
	return func(l largeStore, ctx context.Context, sample *measure.Sample) error {
		u, err := l.updater(ctx)
		if err != nil {
			return err
		}
		at := (l.srv.leader + 2) % len(l.srv.Members)
		u.conns = slices.Delete(slices.Clone(u.conns), at, at+1)
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		sample.Window, err = l.srv.withResources(func() (measure.Window, error) {
			return during(ctx, largeRate, u.update, func() error { return f(l, ctx, l.srv.Members[at]) })
		})
		if err != nil {
			return err
		}
		return errors.Join(u.verify(ctx), l.check(ctx, l.srv.Members[at]))
	}
}

func (l largeStore) restart(ctx context.Context, m *testproc.Member) error {
	m.Kill()
	return l.startAndWait(ctx, m)
}

// replace wipes the member's disk and rejoins it to the cluster.
func (l largeStore) replace(ctx context.Context, m *testproc.Member) error {
	m.Kill()
	if err := l.srv.wipe(ctx, m, l.conns[l.srv.leader], l.conns[(l.srv.leader+1)%len(l.conns)]); err != nil {
		return err
	}
	return l.startAndWait(ctx, m)
}

// startAndWait starts a member, and waits until it is a voter and serves a linearizable read.
func (l largeStore) startAndWait(ctx context.Context, m *testproc.Member) error {
	if err := m.Start(); err != nil {
		return err
	}
	ready := func(ctx context.Context) error {
		conn, err := dialWithoutRetries(m) // an old connection would wait before it reconnects
		if err != nil {
			return err
		}
		defer conn.Close()
		status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return err
		}
		if status.IsLearner || status.Leader == 0 {
			return fmt.Errorf("%s is a learner, or knows no leader", m.Name)
		}
		resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(l.objects.key(0))})
		return expect(err, 1, (*clientv3.GetResponse)(resp))
	}
	return l.srv.waitAlive(ctx, func() error {
		time.Sleep(heartbeat) // frequent connections would slow the member down
		return withTimeout(ctx, ready)
	})
}

// check verifies that the member has all keys, and can still read the first version of an overwritten key.
func (l largeStore) check(ctx context.Context, m *testproc.Member) error {
	conns, err := dial([]*testproc.Member{m})
	defer closeAll(conns)
	if err != nil {
		return err
	}
	c, o, i := conns[0], l.objects, l.objects.order(0)[0]
	newest, err := c.Get(ctx, o.key(i), clientv3.WithSerializable())
	if err := expect(err, 1, newest); err != nil {
		return err
	}
	first, err := c.Get(ctx, o.key(i), clientv3.WithSerializable(), clientv3.WithRev(newest.Kvs[0].CreateRevision))
	if err := expect(err, 1, first); err != nil {
		return err
	}
	if string(first.Kvs[0].Value) != o.value(i, 0) {
		return fmt.Errorf("%s has a wrong first version of %s", m.Name, o.key(i))
	}
	return o.read(ctx, c, 0, 0, 0, clientv3.WithCountOnly(), clientv3.WithSerializable())
}

func (l largeStore) snapshotFile() string { return filepath.Join(l.srv.dir, "snapshot.db") }

// save writes a snapshot of the member to a file, as etcdctl does.
func (l largeStore) save(ctx context.Context, m *testproc.Member) error {
	return saveSnapshot(ctx, l.conns[slices.Index(l.srv.Members, m)], l.snapshotFile())
}

func saveSnapshot(ctx context.Context, c *clientv3.Client, file string) error {
	resp, err := c.SnapshotWithVersion(ctx)
	if err != nil {
		return err
	}
	defer resp.Snapshot.Close()
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, resp.Snapshot)
	return errors.Join(err, f.Sync(), f.Close())
}

// restore deletes the cluster, and measures the time until a single member serves the saved snapshot.
func (l largeStore) restore(ctx context.Context, sample *measure.Sample, file string) (err error) {
	for _, m := range l.srv.Members {
		m.Kill()
		if err := m.Wipe(); err != nil {
			return err
		}
	}
	l.srv.Members = l.srv.Members[:1]
	m, sys := l.srv.Members[0], l.srv.system
	m.Founders = l.srv.Members
	m.Flags = slices.DeleteFunc(m.Flags, func(flag string) bool { return flag == sys.joinFlag })
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	var command measure.Usage
	sample.Window, err = l.srv.withResources(func() (_ measure.Window, err error) {
		begin := time.Now()
		command, err = runToEnd(ctx, &m.Process, l.binaries[sys.restorer], m.RestoreArgs(file))
		if err == nil {
			err = l.startAndWait(ctx, m)
		}
		return measure.Latencies(nil, time.Since(begin)), err
	})
	if err != nil {
		return err
	}
	sample.CPUSeconds += command.CPU.Seconds()
	sample.MemberPeak = max(sample.MemberPeak, command.PeakRSS)
	return l.check(ctx, m)
}

// runToEnd runs a program in the process p until it exits, and returns its last measured CPU time and memory.
func runToEnd(ctx context.Context, p *testproc.Process, program string, args []string) (last measure.Usage, err error) {
	if err := p.Start(program, args...); err != nil {
		return last, err
	}
	defer p.Kill()
	for p.Running() {
		if u, err := measure.Process(p.PID()); err == nil { // fails if the process has just ended
			last = u
		}
		if err := wait.Sleep(ctx, memoryInterval); err != nil {
			return last, err
		}
	}
	if p.ExitCode() != 0 {
		return last, fmt.Errorf("%s failed: %s", program, p.LastLines(10))
	}
	return last, nil
}
