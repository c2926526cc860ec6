package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/musterhq/muster/bench/internal/largestore"
	"github.com/musterhq/muster/bench/internal/measure"
	"github.com/musterhq/muster/internal/testkit/testproc"
	"github.com/musterhq/muster/internal/wait"
)

// etcdSpaceWait limits the wait for etcd, whose file never shrinks without a defrag.
const etcdSpaceWait = 20 * time.Second

// compact compacts the history of the fill, and measures the time until the member reports that it has removed it. It
// then measures the step largestore.Space too, so that no background work falls between the two.
func (l *largeStore) compact(ctx context.Context, sample *measure.Sample) error {
	l.spaceErr = errors.New("the compaction has failed")
	l.compacted = true
	u, err := l.prepare(ctx, l.objects)
	if err != nil {
		return err
	}
	var space measure.Space
	var kept int64
	if space.InUse.Before, space.Disk.Before, kept, err = l.sizes(ctx); err != nil {
		return err
	}
	// All values compress alike, so the size in use should shrink as the bytes of the values do.
	perByte := float64(space.InUse.Before) / float64(kept+l.historyBytes)
	if err := measure.EmptyPageCache(l.first.Dir); err != nil {
		return err
	}
	beside := func(sample *measure.Sample, name string, f func() error) error {
		return l.observe(ctx, sample, largestore.Prefix+name, func() (measure.Window, error) {
			return during(ctx, largeRate, u.update, f)
		})
	}
	var begin time.Time
	err = beside(sample, largestore.Compaction, func() error {
		begin = time.Now()
		_, err := l.conns[0].Compact(ctx, l.filled, clientv3.WithCompactPhysical())
		return err
	})
	l.print(largestore.Compaction, *sample)
	if err != nil {
		return err
	}
	l.spaceErr = beside(&l.space, largestore.Space, func() error { return l.awaitSpace(ctx, begin, perByte, &space) })
	l.space.Space = &space
	if _, err := l.conns[0].Get(ctx, l.objects.key(0), clientv3.WithRev(l.filled-1)); !errors.Is(err, rpctypes.ErrCompacted) {
		return errors.Join(fmt.Errorf("revision %d was not compacted", l.filled-1), err)
	}
	return errors.Join(u.verify(ctx), l.checkSample(ctx, l.conns[0]))
}

// spaceResult returns what compact has measured after the compaction.
func (l *largeStore) spaceResult(ctx context.Context, sample *measure.Sample) (err error) {
	if !l.compacted {
		err = l.compact(ctx, new(measure.Sample))
	}
	sample.Window = l.space.Window
	return errors.Join(err, l.spaceErr)
}

// awaitSpace updates space until both of its sizes have come close to what is left, or the wait is over. The compaction
// was requested at begin. perByte is the size in use for each byte of values.
func (l *largeStore) awaitSpace(ctx context.Context, begin time.Time, perByte float64, space *measure.Space) error {
	deadline := begin.Add(l.largeFlags.spaceWait)
	if l.first.Kind == testproc.KindEtcd {
		deadline = time.Now().Add(min(l.largeFlags.spaceWait, etcdSpaceWait))
	}
	for n := 1; ; n++ {
		inUse, disk, kept, err := l.sizes(ctx)
		if err != nil {
			return err
		}
		space.InUse.After, space.Disk.After, space.Left = inUse, disk, int64(perByte*float64(kept))
		for _, size := range []*measure.Shrinking{&space.InUse, &space.Disk} {
			if size.Seconds == 0 && float64(size.After) <= largestore.Tolerance*float64(space.Left) {
				size.Seconds = time.Since(begin).Seconds()
			}
		}
		if space.InUse.Seconds > 0 && space.Disk.Seconds > 0 || time.Now().After(deadline) {
			return nil
		}
		if n%30 == 0 {
			fmt.Fprintf(os.Stderr, "%.0f s after the compaction: %d MB in use, %d MB on disk, %d MB left\n",
				time.Since(begin).Seconds(), inUse/megabyte, disk/megabyte, space.Left/megabyte)
		}
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}

// sizes returns the size in use that the member reports, the size of its store on disk, and the bytes of the values that
// the compaction keeps.
func (l *largeStore) sizes(ctx context.Context) (inUse, disk, kept int64, err error) {
	status, err := l.conns[0].Status(ctx, l.first.Client)
	if err != nil {
		return 0, 0, 0, err
	}
	disk, err = measure.DiskBytes(l.first.Dir)
	for _, name := range l.srv.system.notStore {
		other, otherErr := measure.DiskBytes(filepath.Join(l.first.Dir, name))
		disk, err = disk-other, errors.Join(err, otherErr)
	}
	updates := status.Header.Revision - l.filled
	return status.DbSizeInUse, disk, l.liveBytes + updates*meanLargeValue, err
}
