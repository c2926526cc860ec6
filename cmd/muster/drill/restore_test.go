package drill

import (
	"bytes"
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/service/backups"
	"github.com/musterhq/muster/internal/etcd/snapshot"
	"github.com/musterhq/muster/internal/etcd/target"
	"github.com/musterhq/muster/internal/testkit/crashfs"
	"github.com/musterhq/muster/internal/testkit/eventually"
	"github.com/musterhq/muster/internal/testkit/servertest"
)

// This file checks that backups and snapshot files restore the recorded state.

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

// checkRestorePoints waits until the backups have the last write, and restores that and two other points.
func (r *run) checkRestorePoints() error {
	if !r.options.backups || r.record.abandoned() {
		return nil
	}
	last, _ := r.record.revisions()
	err := eventually.Within(healWithin, func() error {
		st, err := backups.Client{Admin: r.root.admin(r.leader())}.Status(r.ctx)
		if err == nil && (st.LastFull == nil || st.Shipped == nil || st.Shipped.Revision < last) {
			return fmt.Errorf("revision %d is not on the target: %+v", last, st)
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
	all, err := archive.FindSeries(ctx, dir)
	if err != nil || len(all) != 1 || len(all[0].Windows()) == 0 {
		return fmt.Errorf("the target has %d series, want one with restore points; error: %w", len(all), err)
	}
	window := pick(r.dice, all[0].Windows()...)
	for _, at := range []archive.Moment{
		{Revision: last},
		{Revision: window.First.Revision + r.dice.Int64N(window.Last.Revision-window.First.Revision+1)},
		{Time: window.First.Time.Add(r.dice.between(0, window.Last.Time.Sub(window.First.Time)))},
	} {
		err := r.checkRestored(func(h *servertest.Host) (int64, error) {
			opt := archive.RestoreOptions{Node: muster.RestoreOptions{Name: h.Name}}
			_, restored, err := archive.Restore(h.Context(), dir, all[0], at, servertest.DataDir, opt)
			if err == nil && at.Revision != 0 && restored.Revision != at.Revision {
				err = fmt.Errorf("it has the revision %d", restored.Revision)
			}
			return restored.Revision, err
		})
		if err != nil {
			return fmt.Errorf("restore %+v: %w", at, err)
		}
	}
	return nil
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
