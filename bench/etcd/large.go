package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/musterhq/muster/bench/internal/largestore"
	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
)

const largeRate = 100 // updates per second

// largeSettings holds the flags of the suite large.
type largeSettings struct {
	sizes     []int // megabytes of values in muster
	etcdSize  int
	spaceWait time.Duration
	stepLimit time.Duration
}

// timeout returns the time limit of a step.
func (s largeSettings) timeout(step string) time.Duration {
	switch step {
	case largestore.Fill:
		return 3 * s.stepLimit // without the fill, no other step can run
	case largestore.Compaction, largestore.Space:
		return s.stepLimit + s.spaceWait
	}
	return s.stepLimit
}

// largeStore is one member with gigabytes of objects, half of them history. It lasts for all steps of one size.
type largeStore struct {
	*rig      // of the current step
	srv       *servers
	first     *testproc.Member
	megabytes int
	objects   objects

	filled       int64 // revision at the end of the fill; 0 until the fill has succeeded
	fillErr      error
	liveBytes    int64 // of the values that are current at the revision filled
	historyBytes int64 // of the older values

	hash         uint32 // result of the step hashKV
	hashRevision int64  // 0 if that step has not run

	compacted bool           // the compaction was requested
	space     measure.Sample // measured together with the compaction
	spaceErr  error
}

// large returns the suite that times maintenance operations on a large store. It measures the smaller stores first, so
// that a mistake shows early.
func (s settings) large() suite {
	u := suite{
		name: "large",
		about: fmt.Sprintf("1 member process with GOMEMLIMIT=1GiB, values of 10 to 20 KB of which half are history, "+
			"%d updates a second, an empty page cache before each step", largeRate),
		once:        true,
		independent: true,
		prepare: func(_ context.Context, s settings, dir string) error {
			return s.checkDisk(dir, "-large-mb and -large-etcd-mb", func(sys system) int64 {
				return int64(sys.largeDisk * float64(slices.Max(s.largeSizes(sys.name))))
			})
		},
		write: func(w io.Writer, reports []*measure.Report) error {
			_, err := io.WriteString(w, largestore.Tables(reports))
			return err
		},
	}
	for _, system := range []string{"etcd", "muster"} {
		for _, megabytes := range s.largeSizes(system) {
			u.loads = append(u.loads, s.largeLoads(system, megabytes)...)
		}
	}
	return u
}

// largeSizes returns the megabytes of values in each large store of a system, in ascending order.
func (s settings) largeSizes(system string) []int {
	if system == "etcd" {
		return []int{s.largeFlags.etcdSize}
	}
	return slices.Compact(slices.Sorted(slices.Values(s.largeFlags.sizes)))
}

// largeLoads returns the steps for one store. The backup and the second member are deleted before the next step, so the
// disk holds at most two copies of the store.
func (s settings) largeLoads(system string, megabytes int) (loads []load) {
	l := &largeStore{megabytes: megabytes, objects: largeObjects("/registry/pods/", megabytes*megabyte/2/meanLargeValue)}
	add := func(name string, takes time.Duration, step func(context.Context, *measure.Sample) error) {
		run := func(ctx context.Context, r *rig, srv *servers, sample *measure.Sample) error {
			l.rig, l.srv, l.first = r, srv, srv.Members[0]
			if l.filled == 0 && name != largestore.Fill {
				if err := l.fill(ctx, new(measure.Sample)); err != nil {
					return fmt.Errorf("fill the store: %w", err)
				}
			}
			ctx, cancel := context.WithTimeout(ctx, s.largeFlags.timeout(name))
			defer cancel()
			err := step(ctx, sample)
			if name != largestore.Compaction { // it prints its result before it waits for the space
				l.print(name, *sample)
			}
			if !l.first.Running() { // the next step may still succeed
				err = errors.Join(err, l.first.Alive(), l.first.Start())
			}
			return err
		}
		load := scenario(largestore.Prefix+name, "updates", takes, run)
		load.only = system
		load.cluster = cluster{single: true, env: "GOMEMLIMIT=1GiB", size: fmt.Sprintf("%d MB", megabytes)}
		loads = append(loads, load)
	}
	scan := fillTime(megabytes) / 40
	add(largestore.Fill, 5*scan, l.fill)
	add(largestore.Steady, s.duration, l.steady)
	add(largestore.Start, s.warmUp, l.restart)
	add(largestore.List, scan, l.listAll)
	add(largestore.Hash, scan, l.hashKV)
	if system == "muster" {
		add(largestore.Usage, scan, l.diskUsage)
		add(largestore.Backup, 4*scan, l.backup)
	}
	if megabytes <= s.largeFlags.etcdSize { // a larger store has no peer to be compared with, and uses backups
		add(largestore.Snapshot, 4*scan, l.streamSnapshot)
	}
	add(largestore.Join, scan, l.join)
	add(largestore.Compaction, scan, l.compact)
	add(largestore.Space, scan, l.spaceResult)
	return loads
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

// prepare waits briefly for the background work of the previous step, and returns an updater of the objects o.
func (l *largeStore) prepare(ctx context.Context, o objects) (*updater, error) {
	u, err := newUpdater(ctx, o, l.conns, l.conns[0])
	if err != nil {
		return nil, fmt.Errorf("prepare the updates: %w", err)
	}
	l.settle(ctx, 15*time.Second)
	return u, nil
}

// settle waits until the member is idle, or the limit has passed.
func (l *largeStore) settle(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_ = measure.WaitIdle(ctx, time.Second/2, l.srv.usage) // a busy member is measured as it is
}

// step empties the page cache of the member's files, and measures f beside updates of the store's objects.
func (l *largeStore) step(ctx context.Context, sample *measure.Sample, f func() error) error {
	u, err := l.prepare(ctx, l.objects)
	if err != nil {
		return err
	}
	if err := measure.EmptyPageCache(l.first.Dir); err != nil {
		return err
	}
	err = l.observe(ctx, sample, l.load, func() (measure.Window, error) { return during(ctx, largeRate, u.update, f) })
	if err != nil {
		return err
	}
	return u.verify(ctx)
}

// observe calls f, and stores its measurements and the members' resource usage in sample, even if f fails. It profiles
// the first member under the given name, unless that is "".
func (l *largeStore) observe(ctx context.Context, sample *measure.Sample, name string, f func() (measure.Window, error)) error {
	var profile string
	if name != "" {
		profile = l.profileFile(l.srv, name, 1)
	}
	var stepErr error
	err := withProfile(ctx, l.srv, profile, func() (err error) {
		sample.Window, err = l.srv.withResources(func() (w measure.Window, _ error) {
			w, stepErr = f()
			return w, nil
		})
		return err
	})
	sample.StoredBytes = int64(l.megabytes) * megabyte
	return cmp.Or(stepErr, err)
}

// print writes the result of a step to the standard error.
func (l *largeStore) print(step string, sample measure.Sample) {
	fmt.Fprintf(os.Stderr, "%s %s, %d MB, %s: %s\n",
		time.Now().Format(time.TimeOnly), l.srv.system.name, l.megabytes, step, largestore.Summary(sample))
}
