package drill

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/salvage"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/internal/etcd/snapshot"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/servertest"
)

// This file checks that backups, snapshot files and the remains of a damaged member restore the recorded state.

// saveSnapshot saves a snapshot file, which the last check restores.
func saveSnapshot(e *episode, d dice) bool {
	m := pick(d, e.all()...)
	var file bytes.Buffer
	saved := e.try("snapshot save at "+m.Name, func(ctx context.Context) error {
		return errorOf(snapshot.Stream(ctx, e.root.conn(m), &file, func(string, int) {}))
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

// fillBackupTarget makes the directory of the backups refuse all writes for a while.
func fillBackupTarget(e *episode, d dice) bool {
	if !e.options.backups {
		return false
	}
	e.say("the backup target is full")
	e.Shared.SetCapacity(crashfs.Capacity{Bytes: 1})
	e.sleep(d.between(2*time.Second, 20*time.Second))
	e.say("the backup target has room again")
	e.Shared.SetCapacity(crashfs.Capacity{})
	return true
}

func (r *run) checkSnapshotFile() error {
	file := r.snapshotFile.Load()
	if file == nil || r.record.abandoned() {
		return nil
	}
	return r.checkRestored(func(h *servertest.Host) (int64, error) {
		info, err := snapshot.Describe(h.Context(), bytes.NewReader(file.Bytes()), snapshot.Options{})
		if err == nil {
			_, err = snapshot.Restore(h.Context(), file, servertest.DataDir, snapshot.RestoreOptions{Node: muster.RestoreOptions{Name: h.Name}})
		}
		return info.Revision, err
	})
}

// checkRestorePoints waits until the backups have the last write, and restores that and a random point.
func (r *run) checkRestorePoints() error {
	if !r.options.backups || r.record.abandoned() {
		return nil
	}
	last, _ := r.record.revisions()
	var status backups.Status
	err := eventually.Within(healWithin, func() (err error) {
		status, err = backups.Client{Admin: r.root.admin(r.leader())}.Status(r.ctx)
		if err == nil && (status.LastFull == nil || status.Shipped == nil || status.Shipped.Revision < last) {
			return fmt.Errorf("revision %d is not on the target: %+v", last, status)
		}
		return err
	})
	if err != nil {
		return err
	}
	ctx := r.leader().Context()
	dir, err := target.Open(ctx, target.Config{Location: backupDir}, target.Options{})
	if err != nil {
		return err
	}
	all, err := archive.FindSeries(ctx, dir) // there are several if the cluster was re-formed
	if err != nil {
		return err
	}
	restore := func(series *archive.Series, at archive.Moment) error {
		return r.checkRestored(func(h *servertest.Host) (int64, error) {
			opt := archive.RestoreOptions{Node: muster.RestoreOptions{Name: h.Name}}
			_, got, err := archive.Restore(h.Context(), dir, series, at, servertest.DataDir, opt)
			if err != nil || at.Revision != 0 && got.Revision != at.Revision {
				return 0, errors.Join(fmt.Errorf("restore %+v of %s has the revision %d", at, series.Name, got.Revision), err)
			}
			return got.Revision, nil
		})
	}
	for _, series := range all {
		if series.Name == status.Series {
			err = errors.Join(err, restore(series, archive.Moment{Revision: last}))
		}
		if windows := series.Windows(); len(windows) > 0 {
			w := pick(r.dice, windows...)
			at := archive.Moment{Revision: w.First.Revision + r.dice.Int64N(w.Last.Revision-w.First.Revision+1)}
			if r.dice.percent(50) && !r.clockWasWrong.Load() {
				at = archive.Moment{Time: w.First.Time.Add(r.dice.between(0, w.Last.Time.Sub(w.First.Time)))}
			}
			err = errors.Join(err, restore(series, at))
		}
	}
	if !slices.ContainsFunc(all, func(s *archive.Series) bool { return s.Name == status.Series }) {
		return fmt.Errorf("the target lacks the series %s", status.Series)
	}
	return err
}

// checkRestored calls restore for a new host, starts a server there, and compares its keys with those that the
// record has for the revision that restore returns.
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
		if err == nil && r.options.users && resp.Count > 0 {
			return fmt.Errorf("the restored cluster has %d keys, and no authentication", resp.Count)
		} else if err != nil && r.options.users {
			resp, err = pb.NewKVClient(root.conn(m)).Range(ctx, allKeys(revision))
		}
		if err != nil {
			return err
		}
		return r.record.compare(revision, resp.Kvs)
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
	report, err := salvage.Save(m.Context(), servertest.DataDir, path, salvage.Options{})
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
	for _, m := range e.all() {
		m.replaceDisk(nil)
	}
	m.restored()
	opt := snapshot.RestoreOptions{Node: muster.RestoreOptions{Name: m.Name, Cluster: m.Config.Node.Cluster}}
	if _, err := snapshot.Restore(m.Context(), bytes.NewReader(file), servertest.DataDir, opt); err != nil {
		e.fail("restore: %v", err)
	}
}
