package space

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/storage/ballast"
	"github.com/musterhq/muster/internal/storage/fsys"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

// alarm is the state of the alarm NOSPACE for this member's disk.
type alarm struct {
	member   cluster.NodeID
	refuses  bool   // this member lacks room, isn't spared, and has tried to free space
	raised   bool   // by this member, because of its disk
	disarmed bool   // an operator has cleared the alarm before the space was free
	lowest   amount // the least headroom since the alarm was raised
}

// setAlarm raises or clears this member's alarm NOSPACE, and updates a.
func (r *Reserve) setAlarm(ctx context.Context, d ballast.State, a *alarm) {
	g, have := r.m.Node.Glance(), d.Headroom()
	if !a.raised {
		a.member, a.lowest, a.disarmed = g.KnownAs(), have, false
	}
	a.raised = r.raisedBefore.Swap(false) || a.raised
	a.lowest = amount{Bytes: min(a.lowest.Bytes, have.Bytes), Inodes: min(a.lowest.Inodes, have.Inodes)}
	raised := r.isRaised(a.member)
	if a.raised && raised { // the node may have measured before the alarm was raised
		d.MinHeadroom = a.minHeadroom(d.Space)
	}
	a.refuses = d.Short() && d.LacksRoom() && !d.Spared
	switch {
	case g.Leader == 0:
	case a.refuses:
		a.raised, a.disarmed = true, a.disarmed || a.raised && !raised
		if !raised && time.Since(r.failedAt) >= checkInterval {
			r.alarm.Store(new(*a)) // for Refuses, because raising the alarm may take a while
			if maintenance.RaiseAlarm(ctx, r.m, pb.AlarmType_NOSPACE, a.member); !r.isRaised(a.member) {
				r.failedAt = time.Now()
			}
		}
	case !raised:
		a.raised = false
	case a.raised && (d.Spared || !d.LacksRoom()):
		a.raised = !maintenance.ClearAlarm(ctx, r.m, pb.AlarmType_NOSPACE, a.member)
	}
}

// Shortage returns whether the quota, the disk or neither keeps this member from accepting puts. q and r may be nil.
func Shortage(q *StoreQuota, r *Reserve) maintenance.Shortage {
	switch {
	case r != nil && (r.Refuses() || r.alarm.Load().raised):
		return maintenance.DiskShortage
	case q != nil && q.isReached():
		return maintenance.QuotaShortage
	}
	return maintenance.NoShortage
}

// isRaised reports whether the store has the alarm NOSPACE for the given member.
func (r *Reserve) isRaised(id cluster.NodeID) bool {
	return slices.ContainsFunc(r.store.Alarms(), func(a *pb.AlarmMember) bool {
		return a.GetAlarm() == pb.AlarmType_NOSPACE && a.GetMemberID() == uint64(id)
	})
}

// alarmFile is the name of an empty file in the data directory. It exists while this member has raised NOSPACE because of
// its disk. Without it, a restarted member couldn't tell its alarm from the quota's or an operator's, which must stay.
const alarmFile = "disk-alarm"

// recordAlarm keeps alarmFile up to date until ctx ends. It first takes over the alarm that the file records.
func (r *Reserve) recordAlarm(ctx context.Context) {
	fs, path := r.m.Files(), filepath.Join(r.m.DataDir, alarmFile)
	exists := func() bool {
		_, err := fs.Stat(path)
		return err == nil
	}
	recorded := exists()
	if recorded {
		if r.m.Node.Ready(ctx) != nil { // until then, the store may not show the alarm
			return
		}
		r.raisedBefore.Store(true)
		_ = r.checks.Await(ctx) // it fails only when the member stops
	}
	for r.alarmChanges.Await(ctx, wait.NoTimeout, func() bool { return r.alarm.Load().raised != recorded }) {
		var err error
		if recorded {
			err = errors.Join(fs.Remove(path), fsys.SyncDir(fs, r.m.DataDir))
		} else {
			err = fsys.WriteFile(fs, path, func(fsys.File) error { return nil })
		}
		if recorded = exists(); err != nil {
			_ = wait.Sleep(ctx, checkInterval) // the disk may be too full even for an empty file
		}
	}
}
