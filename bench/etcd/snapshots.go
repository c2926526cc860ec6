package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/measure"
)

// snapshots returns the suite that saves and restores an idle store of the same size in both systems. Each step
// depends on the earlier ones.
func (s settings) snapshots() suite {
	step := func(name, only string, f largeFunc) load {
		l := storeStep(name, fillTime(s.snapshotMB)/10, func(string) int { return s.snapshotMB }, f)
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
			step("save in etcd's format", "", largeStore.saveIdle),
			step("save in the native format", "muster", largeStore.saveNative),
			step("copy and checksum the native file", "muster", largeStore.copyNative),
			step("first full backup, with its check", "muster", largeStore.firstBackup),
			step("full backup of an unchanged store", "muster", func(l largeStore, ctx context.Context, sample *measure.Sample) error {
				now := []string{"backup", "now"} // the first one has the key that is written before each step
				return errors.Join(l.timeCommands(ctx, new(measure.Sample), now), l.timeCommands(ctx, sample, now))
			}),
			step("restore from etcd's format, and start", "", func(l largeStore, ctx context.Context, sample *measure.Sample) error {
				return l.restore(ctx, sample, l.snapshotFile())
			}),
			step("restore from the native format, and start", "muster", func(l largeStore, ctx context.Context, sample *measure.Sample) error {
				return l.restore(ctx, sample, l.nativeFile())
			}),
			step("save in the native format after a compaction", "muster", largeStore.saveCompacted),
		},
	}
}

func (l largeStore) nativeFile() string { return filepath.Join(l.srv.dir, "snapshot.native") }

// timeStep fills the store if necessary, and measures f. The sample's CPU time includes this process and any
// subprocesses that f runs; f must return the CPU time of those subprocesses.
func (l largeStore) timeStep(ctx context.Context, sample *measure.Sample, f func() (time.Duration, error)) error {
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
func (l largeStore) timeCommands(ctx context.Context, sample *measure.Sample, commands ...[]string) error {
	return l.timeStep(ctx, sample, func() (cpu time.Duration, _ error) {
		for _, args := range commands {
			cmd := exec.CommandContext(ctx, l.srv.Members[0].Program, append(args, "--endpoint="+l.srv.Members[0].Client)...)
			if out, err := cmd.CombinedOutput(); err != nil {
				return 0, fmt.Errorf("%s: %w: %s", cmd, err, out)
			}
			cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		}
		return cpu, nil
	})
}

func (l largeStore) saveIdle(ctx context.Context, sample *measure.Sample) error {
	return l.timeStep(ctx, sample, func() (time.Duration, error) { return 0, l.save(ctx, l.srv.Members[0]) })
}

func (l largeStore) saveNative(ctx context.Context, sample *measure.Sample) error {
	if err := os.RemoveAll(l.nativeFile()); err != nil {
		return err
	}
	return l.timeCommands(ctx, sample, []string{"snapshot", "save", l.nativeFile(), "--format=native"})
}

// saveCompacted measures saving a snapshot in muster's native format in the worst case: every SSTable holds some
// compacted values.
func (l largeStore) saveCompacted(ctx context.Context, sample *measure.Sample) error {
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
func (l largeStore) copyNative(ctx context.Context, sample *measure.Sample) error {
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
func (l largeStore) firstBackup(ctx context.Context, sample *measure.Sample) error {
	target := filepath.Join(l.srv.dir, "backups")
	if err := os.Mkdir(target, 0o700); err != nil {
		return err
	}
	return l.timeCommands(ctx, sample, []string{"backup", "set", "--to=" + target}, []string{"backup", "now"})
}
