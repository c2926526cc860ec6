package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/internal/wait"
)

const (
	historyPercent = 20 // share of an idleStore's values that are older versions
	restoreTimeout = 30 * time.Minute
)

// idleStore is one member with objects and their history, which no client updates.
type idleStore struct {
	*rig
	srv     *servers
	objects objects
	values  int // in all versions
}

// snapshots returns the suite that saves and restores an idle store of the same size in both systems. Each step
// depends on the earlier ones.
func (s settings) snapshots() suite {
	step := func(name, only string, f func(idleStore, context.Context, *measure.Sample) error) load {
		run := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
			l := idleStore{rig: r, srv: srv, objects: bulkObjects(s.snapshotMB)}
			l.values = l.objects.keys
			l.objects.keys -= l.values * historyPercent / 100
			err := f(l, ctx, sample)
			sample.StoredBytes = int64(s.snapshotMB) * megabyte
			return err
		}
		l := scenario(name, "updates", fillTime(s.snapshotMB)/10, run)
		l.cluster.single, l.only = true, only
		return l
	}
	return suite{
		name:  "snapshots",
		about: fmt.Sprintf("1 member process, values of 10 KB of which %d %% are history", historyPercent),
		once:  true,
		prepare: func(ctx context.Context, s settings, dir string) error {
			err := s.checkDisk(dir, "-snapshot-mb", func(system) int64 { return 4 * int64(s.snapshotMB) })
			if err != nil || !slices.Contains(s.systems, "etcd") {
				return err
			}
			return s.buildProgram(ctx, dir, "etcdutl", etcdModule, buildEtcdutl)
		},
		write: measure.WriteColumns(measure.Stored, measure.Seconds, measure.CPUSeconds, measure.MemberPeak),
		loads: []load{
			step("save in etcd's format", "", idleStore.saveIdle),
			step("save in the native format", "muster", idleStore.saveNative),
			step("copy and checksum the native file", "muster", idleStore.copyNative),
			step("first full backup, with its check", "muster", idleStore.firstBackup),
			step("full backup of an unchanged store", "muster", func(l idleStore, ctx context.Context, sample *measure.Sample) error {
				now := []string{"backup", "now"} // the first one has the key that is written before each step
				return errors.Join(l.timeCommands(ctx, new(measure.Sample), now), l.timeCommands(ctx, sample, now))
			}),
			step("restore from etcd's format, and start", "", func(l idleStore, ctx context.Context, sample *measure.Sample) error {
				return l.restore(ctx, sample, l.snapshotFile())
			}),
			step("restore from the native format, and start", "muster", func(l idleStore, ctx context.Context, sample *measure.Sample) error {
				return l.restore(ctx, sample, l.nativeFile())
			}),
			step("save in the native format after a compaction", "muster", idleStore.saveCompacted),
		},
	}
}

func (l idleStore) nativeFile() string { return filepath.Join(l.srv.dir, "snapshot.native") }

// timeStep fills the store if necessary, and measures f. The sample's CPU time includes this process and any
// subprocesses that f runs; f must return the CPU time of those subprocesses.
func (l idleStore) timeStep(ctx context.Context, sample *measure.Sample, f func() (time.Duration, error)) error {
	if _, err := l.bulkFill(ctx, l.srv, l.objects, l.values); err != nil {
		return err
	}
	var others time.Duration
	before, beforeErr := measure.Self()
	err := l.record(ctx, l.srv, sample, func() (_ measure.Window, err error) {
		begin := time.Now()
		others, err = f()
		return measure.Latencies(nil, time.Since(begin)), err
	})
	after, afterErr := measure.Self()
	sample.CPUSeconds += (others + after.CPU - before.CPU).Seconds()
	return errors.Join(err, beforeErr, afterErr)
}

// timeCommands measures how long the given muster CLI commands take against the running member.
func (l idleStore) timeCommands(ctx context.Context, sample *measure.Sample, commands ...[]string) error {
	return l.timeStep(ctx, sample, func() (cpu time.Duration, _ error) {
		for _, args := range commands {
			_, used, err := command(ctx, l.srv.Members[0], args...)
			if err != nil {
				return 0, err
			}
			cpu += used
		}
		return cpu, nil
	})
}

func (l idleStore) saveIdle(ctx context.Context, sample *measure.Sample) error {
	return l.timeStep(ctx, sample, func() (time.Duration, error) { return 0, l.save(ctx, l.srv.Members[0]) })
}

func (l idleStore) saveNative(ctx context.Context, sample *measure.Sample) error {
	if err := os.RemoveAll(l.nativeFile()); err != nil {
		return err
	}
	return l.timeCommands(ctx, sample, []string{"snapshot", "save", l.nativeFile(), "--format=native"})
}

// saveCompacted measures saving a snapshot in muster's native format in the worst case: every SSTable holds some
// compacted values.
func (l idleStore) saveCompacted(ctx context.Context, sample *measure.Sample) error {
	current, err := revision(ctx, l.conns[0])
	if err != nil {
		return err
	}
	if _, err := l.conns[0].Compact(ctx, current, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	if err := measure.WaitIdle(ctx, quietAfterBulk, l.srv.usage); err != nil {
		return err
	}
	return l.saveNative(ctx, sample)
}

// copyNative measures a lower bound for saving or restoring a snapshot: it reads the snapshot file once, computes its
// SHA-256, and writes a durable copy.
func (l idleStore) copyNative(ctx context.Context, sample *measure.Sample) error {
	from, err := os.Open(l.nativeFile())
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(l.nativeFile() + ".copy")
	if err != nil {
		return err
	}
	err = l.timeStep(ctx, sample, func() (time.Duration, error) {
		_, err := io.Copy(io.MultiWriter(sha256.New(), to), from)
		return 0, errors.Join(err, to.Sync())
	})
	return errors.Join(err, to.Close(), os.Remove(to.Name()))
}

// firstBackup measures the first full backup. It switches backups on, which starts that backup, and then runs `backup
// now` to wait for it. At worst, `backup now` makes a second backup of the same data.
func (l idleStore) firstBackup(ctx context.Context, sample *measure.Sample) error {
	target := filepath.Join(l.srv.dir, "backups")
	if err := os.Mkdir(target, 0o700); err != nil {
		return err
	}
	return l.timeCommands(ctx, sample, []string{"backup", "set", "--to=" + target}, []string{"backup", "now"})
}

// check verifies that the member has all keys, and can still read the first version of an overwritten key.
func (l idleStore) check(ctx context.Context, m *testproc.Member) error {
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

func (l idleStore) snapshotFile() string { return filepath.Join(l.srv.dir, "snapshot.db") }

// save writes a snapshot of the member to a file, as etcdctl does.
func (l idleStore) save(ctx context.Context, m *testproc.Member) error {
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
func (l idleStore) restore(ctx context.Context, sample *measure.Sample, file string) (err error) {
	for _, m := range l.srv.Members {
		m.Kill()
		if err := m.Wipe(); err != nil {
			return err
		}
	}
	l.srv.Members = l.srv.Members[:1]
	m, sys := l.srv.Members[0], l.srv.system
	m.Founders = l.srv.Members
	ctx, cancel := context.WithTimeout(ctx, restoreTimeout)
	defer cancel()
	var command measure.Usage
	sample.Window, err = l.srv.withResources(func() (_ measure.Window, err error) {
		begin := time.Now()
		command, err = runToEnd(ctx, &m.Process, l.binaries[sys.restorer], m.RestoreArgs(file))
		if err == nil {
			err = l.srv.startAndRead(ctx, m, l.objects.key(0), heartbeat)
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
