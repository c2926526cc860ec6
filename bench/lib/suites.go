package main

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/bench/internal/measure"
)

// suite is a set of measurements that are reported in one table.
type suite struct {
	title   string
	size    string     // of a command, if suites differ only in that
	systems []string   // measured unless -systems is set
	cells   []cellSpec // measured for each system
	write   func(*measure.Report, io.Writer) error
}

// throughputSuite measures the highest rate of commands, with a small state and frequent snapshots.
func (s settings) throughputSuite() suite {
	opt := options{StateBytes: 1 << 20, CommandBytes: s.bytes, SnapshotEvery: s.snapshotEvery}
	var cells []cellSpec
	for _, n := range s.proposers {
		cells = append(cells, cellSpec{options: opt, Proposers: n, WarmUp: s.warmUp, Duration: s.duration})
	}
	return suite{
		title: fmt.Sprintf("throughput: a state of %d MiB, a snapshot every %d commands, %v after %v of warm-up",
			opt.StateBytes>>20, s.snapshotEvery, s.duration, s.warmUp),
		systems: []string{"hashicorp-tuned", "dragonboat-pebble", "dragonboat-tan", "muster", "typed", "typed-binary"},
		cells:   cells,
		write:   writeRates,
	}
}

// batchesSuite measures the highest rate of commands of the given size from one goroutine, which has many of them in
// flight. Its latencies are those of whole calls.
func (s settings) batchesSuite(bytes int) suite {
	const maxCallBytes, maxSnapshotBytes = 16 << 20, 64 << 20
	opt := options{StateBytes: 1 << 20, CommandBytes: bytes, SnapshotEvery: min(s.snapshotEvery, max(maxSnapshotBytes/bytes, 1))}
	perCall := min(s.perCall, max(maxCallBytes/bytes, 1))
	return suite{
		title: fmt.Sprintf("batches: calls with %d commands of %d bytes, a snapshot every %d commands, %v after %v of warm-up",
			perCall, bytes, opt.SnapshotEvery, s.duration, s.warmUp),
		size:    fmt.Sprintf("%d bytes", bytes),
		systems: []string{"hashicorp-tuned", "dragonboat-pebble", "dragonboat-tan", "muster", "typed"},
		cells:   []cellSpec{{options: opt, Proposers: 1, PerCall: perCall, WarmUp: s.warmUp, Duration: s.duration}},
		write:   writeRates,
	}
}

func writeRates(r *measure.Report, w io.Writer) error {
	if err := r.WriteRows(w); err != nil {
		return err
	}
	return r.WriteRates(w)
}

// measureThroughput runs a closed loop, and counts allocations and snapshots.
func (s cellSpec) measureThroughput(ctx context.Context, c cluster, propose measure.Do) (measure.Window, error) {
	var mallocs, applied []uint64 // at the start and at the end of the window
	var saved [][]int
	// Use one deadline for all commands. A separate timer for each command would take a quarter of the CPU time at high
	// rates.
	ctx, cancel := context.WithTimeout(ctx, s.WarmUp+s.Duration+proposeTimeout)
	defer cancel()
	plan := measure.Plan{Workers: s.Proposers, WarmUp: s.WarmUp, Duration: s.Duration}
	w, err := measure.Run(ctx, plan, propose, func() (measure.Usage, error) {
		var stats runtime.MemStats
		runtime.ReadMemStats(&stats)
		mallocs, applied, saved = append(mallocs, stats.Mallocs), append(applied, c.Applied()), append(saved, c.Saved())
		return measure.Self()
	})
	if err != nil {
		return w, err
	}
	if s.PerCall > 0 && w.Ops > 0 {
		// Count the applied commands. Only a few calls end within the window, so their number is too coarse.
		commands := int(applied[1] - applied[0])
		n := float64(commands) / float64(w.Ops)
		w.Ops, w.PerSecond, w.CPUPerOp, w.OwnCPU = commands, w.PerSecond*n, w.CPUPerOp/n, w.OwnCPU/n
	}
	w.Allocs = float64(mallocs[1]-mallocs[0]) / float64(max(w.Ops, 1))
	for i := range members {
		w.Snapshots = append(w.Snapshots, saved[1][i]-saved[0][i])
	}
	return w, nil
}

// snapshotsSuite measures the latency of steady writes while each member takes a snapshot of a
// large state.
func (s settings) snapshotsSuite() suite {
	opt := options{
		StateBytes:       int64(s.stateMiB) << 20,
		CommandBytes:     s.bytes,
		SnapshotEvery:    max(1, int(float64(s.rate)*s.snapshotsWithin.Seconds())),
		RequestSnapshots: true,
	}
	return suite{
		title: fmt.Sprintf("snapshots: a state of %d MiB, %d commands/s, each member begins a snapshot within %v",
			s.stateMiB, s.rate, s.snapshotsWithin),
		systems: []string{"hashicorp-tuned", "dragonboat-pebble", "muster", "muster-no-capture"},
		cells:   []cellSpec{{options: opt, Proposers: 256, PerSecond: s.rate, Duration: s.snapshotsWithin}},
		write:   (*measure.Report).WriteTails,
	}
}

// measureSnapshots proposes at a fixed rate until each member has taken a snapshot.
//
// muster takes its first snapshot within s.SnapshotEvery commands, and the next only when the log has grown as large as
// the state. The other libraries have no such rule, so the benchmark requests one snapshot from each of their members,
// at even intervals.
func (s cellSpec) measureSnapshots(ctx context.Context, c cluster, propose measure.Do) (measure.Window, error) {
	runtime.GC() // finish the collection that building the states has started
	pace := measure.Pace{PerSecond: s.PerSecond, Workers: s.Proposers, Timeout: proposeTimeout}
	before := c.Saved()
	w, err := pace.Run(ctx, propose, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, s.Duration+snapshotTimeout)
		defer cancel()
		g, groupCtx := errgroup.WithContext(ctx)
		g.Go(func() error { return sleep(groupCtx, s.Duration) })
		for i := range members {
			g.Go(func() error {
				if err := s.waitForSnapshot(groupCtx, c, i, before[i]); err != nil {
					return fmt.Errorf("wait for a snapshot of %s: %w", memberName(i), err)
				}
				return nil
			})
		}
		if err := g.Wait(); err != nil {
			return err
		}
		return sleep(ctx, s.Duration/10) // what follows a snapshot, such as compacting the log, counts too
	})
	for i, n := range c.Saved() {
		w.Snapshots = append(w.Snapshots, n-before[i])
	}
	return w, err
}

// waitForSnapshot waits until a member's snapshot count differs from the given count, and a complete snapshot at least
// as large as the state is on disk. It requests a snapshot if the library doesn't take them automatically.
func (s cellSpec) waitForSnapshot(ctx context.Context, c cluster, member, before int) error {
	if r, ok := c.(snapshotRequester); ok {
		if err := sleep(ctx, s.Duration*time.Duration(member+1)/members); err != nil {
			return err
		}
		// Retry, because a member refuses until it has applied a command since it started or received a snapshot.
		for err := r.RequestSnapshot(ctx, member); err != nil; err = r.RequestSnapshot(ctx, member) {
			if sleep(ctx, 50*time.Millisecond) != nil {
				return err
			}
		}
	}
	for c.Saved()[member] == before || !hasFile(s.memberDir(member), c.SnapshotFiles(), s.StateBytes) {
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// hasFile reports whether a file in dir matches the pattern and has at least the given size.
func hasFile(dir, pattern string, size int64) bool {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
	return slices.ContainsFunc(names, func(name string) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		return err == nil && info.Size() >= size
	})
}
