package drill

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/restore"
	"github.com/musterhq/muster/server/internal/backup/snapshot"
	"github.com/musterhq/muster/server/internal/backup/target"
	"github.com/musterhq/muster/server/internal/service/backups"
	"github.com/musterhq/muster/server/internal/testkit/servertest"
)

// This file checks that backups, snapshot files and the remains of a damaged member restore the recorded state.

// saveSnapshot saves a snapshot file, which the last check restores.
func saveSnapshot(e *episode, d dice) bool {
	return e.saveAs(pick(d, e.all()...), pick(d, snapshot.Etcd, snapshot.Native, snapshot.NativeWithCompacted))
}

func (e *episode) saveAs(m *member, format snapshot.Format) bool {
	var file bytes.Buffer
	saved := e.try("snapshot save at "+m.Name, func(ctx context.Context) error {
		download := snapshot.Download{Conn: e.root.conn(m), Format: format}
		return errorOf(download.Stream(ctx, &file))
	})
	if saved {
		e.snapshotFile.Store(&file)
	}
	return saved
}

func backUpNow(e *episode, d dice) bool {
	client := backups.Client{Admin: e.root.admin(pick(d, e.all()...))}
	return e.options.backups && e.try("backup now", func(ctx context.Context) error { return errorOf(client.Now(ctx)) })
}

// stopInAnyOrder stops all members while the clients write. The backups must then have every acknowledged write.
func stopInAnyOrder(e *episode, d dice) bool {
	if !e.options.backups {
		return false
	}
	members, pause := e.everyone(), pick(d, 0, 100*time.Millisecond, 2*time.Second)
	d.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	status, err := e.awaitShipped(1)
	for _, m := range members {
		e.say("the operator stops %s", m.Name)
		defer m.hold()()
		m.Stop()
		e.sleep(pause)
	}
	if err == nil {
		err = e.checkLastWrites(status.Series)
	}
	if err != nil {
		e.fail("after a clean stop: %v", err)
	}
	return true
}

// checkLastWrites checks that a series restores the newest revision that any client has seen.
func (r *run) checkLastWrites(name string) error {
	ctx := r.all()[0].Context()
	dir, err := target.Open(ctx, target.Config{Location: backupDir}, target.Options{FS: fsys.FromContext(ctx)})
	if err != nil {
		return err
	}
	series, err := archive.ReadSeries(ctx, dir, name)
	if err != nil {
		return err
	}
	defer fsys.FromContext(ctx).RemoveAll("/virtual/verified")
	got, err := archive.Verify(ctx, dir, series, archive.Moment{}, "/virtual/verified", archive.ReadOptions{})
	if _, newest := r.history.revisions(); err == nil && got.Revision < newest {
		return fmt.Errorf("the backups end at revision %d, but a client has seen revision %d", got.Revision, newest)
	}
	return err
}

func (r *run) checkSnapshotFile() error {
	file := r.snapshotFile.Load()
	if file == nil || r.history.abandoned() {
		return nil
	}
	return r.checkRestored(func(h *servertest.Host) (int64, error) {
		info, err := snapshot.Describe(h.Context(), bytes.NewReader(file.Bytes()), snapshot.Options{})
		if err == nil {
			_, err = restore.Run(h.Context(), restore.Snapshot{File: file}, servertest.DataDir,
				restore.Options{Name: h.Name, BumpRevision: new(int64)})
		}
		return info.Revision, err
	})
}

// checkRestorePoints waits until the backups have the last write, and restores that, the holds and a random point.
func (r *run) checkRestorePoints() error {
	if !r.options.backups || r.history.abandoned() {
		return nil
	}
	last, _ := r.history.revisions()
	status, err := r.awaitShipped(last)
	if err != nil {
		return err
	}
	ctx := r.leader().Context()
	dir, err := target.Open(ctx, target.Config{Location: backupDir}, target.Options{FS: fsys.FromContext(ctx)})
	if err != nil {
		return err
	}
	all, err := archive.FindSeries(ctx, dir) // there are several if the cluster was re-formed
	if err != nil {
		return err
	}
	for _, series := range all {
		if series.Name == status.Series {
			err = errors.Join(err, r.checkMoment(dir, series, archive.Moment{Revision: last}, last))
		}
		for _, h := range status.Holds {
			if cmp.Or(h.Series, status.Series) == series.Name {
				r.reach(holdRestored)
				err = errors.Join(err, r.checkMoment(dir, series, h.Moment(), h.Revision))
			}
		}
		if r.options.retention && series.Name == status.Series { // a random point may be deleted meanwhile; see checkRetention
			continue
		}
		if windows := series.Windows(); len(windows) > 0 {
			w := pick(r.dice, windows...)
			at := archive.Moment{Revision: w.First.Revision + r.dice.Int64N(w.Last.Revision-w.First.Revision+1)}
			if r.dice.percent(50) && !r.clockWasWrong.Load() {
				at = archive.Moment{Time: w.First.Time.Add(r.dice.between(0, w.Last.Time.Sub(w.First.Time)))}
			}
			err = errors.Join(err, r.checkMoment(dir, series, at, at.Revision))
		}
	}
	if !slices.ContainsFunc(all, func(s *archive.Series) bool { return s.Name == status.Series }) {
		return fmt.Errorf("the target lacks the series %s", status.Series)
	}
	return err
}

// awaitShipped waits until the backups can restore a revision, and returns their status.
func (r *run) awaitShipped(revision int64) (status backups.Status, err error) {
	err = eventually.Within(healWithin, func() (err error) {
		status, err = backups.Client{Admin: r.root.admin(r.leader())}.Status(r.ctx)
		if err == nil && (status.LastFull == nil || status.Shipped == nil || status.Shipped.Revision < revision) {
			return fmt.Errorf("revision %d is not on the target: %+v", revision, status)
		}
		return err
	})
	return status, err
}

// checkMoment restores a moment, and compares it with the record. It must have the revision want, unless that is 0.
func (r *run) checkMoment(dir target.Target, series *archive.Series, at archive.Moment, want int64) error {
	return r.checkRestored(func(h *servertest.Host) (int64, error) {
		opt := restore.Options{Name: h.Name, BumpRevision: new(int64), MarkCompacted: new(want%2 == 1)}
		got, err := restore.Run(h.Context(), restore.Backups{Target: dir, Series: series, At: at}, servertest.DataDir, opt)
		if err != nil || want != 0 && got.Revision != want {
			return 0, errors.Join(fmt.Errorf("restore %+v of %s has the revision %d", at, series.Name, got.Revision), err)
		}
		return got.Revision, nil
	})
}

// checkRestored calls restore for a new host, starts a server there, and compares its keys with those that the
// clientHistory has for the revision that restore returns.
func (r *run) checkRestored(restore func(*servertest.Host) (revision int64, err error)) error {
	h := r.Add()
	h.Config.Node.Seeds, h.Config.Node.JoinOnly = nil, false
	defer h.Kill()
	revision, err := restore(h)
	if err == nil {
		err = h.Start()
	}
	if err != nil {
		return err
	}
	r.reach(restored)
	m, anybody, root := &member{Host: h}, r.newStranger(), r.newCaller("root")
	anybody.tls, root.tls = nil, nil
	defer anybody.close()
	defer root.close()
	return r.retry(func(ctx context.Context) error {
		resp, err := pb.NewKVClient(anybody.conn(m)).Range(ctx, allKeys(revision))
		if err == nil && r.options.users && revision > r.lastOpen {
			return fmt.Errorf("the restored cluster has %d keys, and no authentication", resp.Count)
		} else if err != nil && r.options.users {
			resp, err = pb.NewKVClient(root.conn(m)).Range(ctx, allKeys(revision))
		}
		if err != nil {
			return err
		}
		return r.history.compare(revision, resp.Kvs)
	})
}

func salvageHere(e *episode, at *member, _ event.Reason) bool {
	e.salvage(at)
	return true
}

// salvage saves what is intact on a member's disk, restores that, and starts the other members with empty
// data directories. If the report says that nothing is missing, the record must go on without a contradiction.
func (e *episode) salvage(m *member) {
	const path = "/virtual/saved.db"
	defer e.stopAll()()
	e.reach(operatorSalvages)
	report, err := snapshot.Salvage(m.Context(), servertest.DataDir, path, snapshot.SalvageOptions{AllowLostUsers: true})
	e.say("the operator saves what is intact on %s: %+v, error: %v", m.Name, report, err)
	if err != nil {
		e.fail("nothing can be saved after damage to one file of %s: %v", m.Name, err)
		return
	}
	if !report.Complete {
		if len(report.Missing()) == 0 {
			e.fail("the report doesn't say what is missing")
		}
		e.cancel() // even users may be missing, so the clients can't go on
		return
	}
	file, _ := m.Disk().ReadFile(path)
	e.reformed.Store(true)
	e.mayFork.Store(true)
	for _, m := range e.everyone() {
		m.replaceDisk(nil)
	}
	m.restored()
	opt := restore.Options{Name: m.Name, Cluster: m.Config.Node.Cluster, BumpRevision: new(int64)} // nothing is missing
	if _, err := restore.Run(m.Context(), restore.Snapshot{File: bytes.NewReader(file)}, servertest.DataDir, opt); err != nil {
		e.fail("restore: %v", err)
	}
}
