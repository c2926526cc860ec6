package drill

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/founding"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// This file loses all disks of a cluster that restores its backups by itself.

// clusterName is the name of a cluster that restores by itself, or that has etcd's flags.
const clusterName = "drill"

// orderFounding gives the order that the first founding needs.
func (r *run) orderFounding() {
	err := r.retry(func(ctx context.Context) error {
		return errorOf(r.root.admin(r.all()[0]).Post(ctx, "/v1/backup/start-empty", founding.StartEmpty{}))
	})
	if err != nil {
		r.fail("backup start-empty: %v", err)
	}
}

// loseAllDisks destroys all machines while the clients write, and starts them again with empty disks. The cluster must
// come back with the newest state of its backups, above every revision that a client has seen.
func loseAllDisks(e *episode, d dice) bool {
	gap := pick(d, 0, 100*time.Millisecond, 5*time.Second)
	if !e.options.autoRestore || e.mayFork.Load() || e.hasRegions() {
		return false
	}
	shipped, _ := e.history.revisions()
	if _, err := e.awaitShipped(shipped); err != nil {
		e.fail("before the loss of all disks: %v", err)
	}
	e.sleep(d.between(0, 3*time.Second))
	e.say("all disks are lost")
	e.reformed.Store(true)
	e.destroyed.Store(true)
	e.founded.Store(false) // open ports are allowed again, as at the first founding
	var hosts []*servertest.Host
	var restarts []func()
	for _, m := range e.everyone() {
		hosts, restarts = append(hosts, m.Host), append(restarts, m.hold())
		m.Kill()
	}
	e.stopClients()
	saved, err := e.newestBackup()
	if err == nil && saved.Revision < shipped {
		err = fmt.Errorf("the backups end at revision %d, but had revision %d", saved.Revision, shipped)
	}
	for i, m := range e.everyone() {
		m.rebuild(hosts)
		restarts[i]()
		e.sleep(gap)
	}
	if err = errors.Join(err, e.awaitRestored(saved.Revision)); err != nil {
		e.fail("after the loss of all disks: %v", err)
	}
	e.founded.Store(true)
	e.resumeClients()
	return true
}

// rebuild gives the member an empty disk, and the flags of a founder of a cluster of the given hosts.
func (m *member) rebuild(founders []*servertest.Host) {
	m.replaceDisk(crashfs.NewTimed())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.founders, m.joinOnly, m.alone, m.stale = founders, m.usesWitnessToken(), false, false
}

// newestBackup returns the state that an automatic restore must choose.
func (r *run) newestBackup() (archive.Point, error) {
	ctx := r.all()[0].Context()
	dir, err := target.Open(ctx, target.Config{Location: backupDir}, target.Options{FS: fsys.FromContext(ctx)})
	if err != nil {
		return archive.Point{}, err
	}
	all, err := archive.FindLineage(ctx, dir, clusterName)
	if err != nil {
		return archive.Point{}, err
	}
	series, err := all.Newest()
	if err != nil {
		return archive.Point{}, err
	}
	return archive.Predict(ctx, dir, series, archive.Moment{}, archive.ReadOptions{})
}

// awaitRestored waits until the cluster serves the state of the given revision, and continues the record from there.
func (e *episode) awaitRestored(revision int64) error {
	var base *pb.RangeResponse
	_, seen := e.history.revisions()
	err := eventually.Within(healWithin, func() error {
		return within(e.ctx, 2*time.Second, func(ctx context.Context) (err error) {
			base, err = e.firstKeys(ctx, e.leader())
			return err
		})
	})
	if err != nil {
		return err
	}
	if base.Header.Revision <= seen {
		return fmt.Errorf("the cluster begins at revision %d, but a client has seen revision %d", base.Header.Revision, seen)
	}
	err = e.retry(func(ctx context.Context) error {
		if err := e.root.watch(ctx, e.leader(), seen+1, 0); !errors.Is(err, rpctypes.ErrCompacted) {
			return fmt.Errorf("a watch that continues the old history gets: %w", err)
		}
		return nil
	})
	return errors.Join(err, e.history.rebase(base, base.Header.Revision-revision))
}
