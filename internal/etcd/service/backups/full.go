package backups

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/service/hashcheck"
	"github.com/musterhq/muster/kv"
)

// takeFull uploads a full backup, and compares its hash with those of other members. If all members that respond
// have a different hash, takeFull fails and leaves no file.
func (u *uploader) takeFull(ctx context.Context) error {
	if err := u.readIndex(ctx); err != nil {
		return err
	}
	_ = u.target.Clean(ctx, u.series, leftoverAge) // interrupted uploads may fill the target; expire reports errors of Clean
	if err := u.learnMarkers(ctx); err != nil {
		return err
	}
	var taken full
	err := u.view(ctx, u.journal.ViewForScan, func(ctx context.Context, v journal.View, r *record) error {
		began, now := time.Now(), u.Clock.Now()
		u.shipNow.Store(true)
		st, err := v.State()
		if err != nil {
			return err
		}
		others := u.askForHash(ctx, kv.KeysHash{Revision: st.Revision, Compacted: st.Compacted})
		defer others.stop()
		file, summary, err := archive.WriteFull(ctx, u.target, v, archive.FullOptions{
			WriteOptions: u.writeOptions(), Time: now, SizeHint: u.Store.Used(),
			Progress: u.beginWork("uploading a full backup"),
			Confirm: func(s archive.Summary) (err error) {
				taken.Agreed, err = others.confirm(s.Hash, max(time.Since(began), u.RequestTimeout))
				return err
			},
		})
		taken.Full = Full{Name: file.Name, Time: file.Time, Revision: file.Revision, Bytes: file.Size, Member: u.self.Name}
		taken.Position, taken.Summary, taken.Job, taken.Took = file.To, summary, r.NowJob.Requested, time.Since(began)
		return err
	})
	if err != nil {
		return err
	}
	return u.update(ctx, func(e *edit) { e.Uploaded, e.FullDue = &taken, false })
}

// hashSurvey asks the other members for their hash at the revision of a backup, one after the other. Each reads its
// whole store, so the next one is asked only if the previous one has not confirmed the hash.
type hashSurvey struct {
	revision  int64
	responses chan memberHash // closed after the last member
	stop      func()
}

type memberHash struct {
	member string
	sum    uint32
}

// askForHash starts a survey. It must start before the upload, because a compaction changes the hash.
func (u *uploader) askForHash(ctx context.Context, at kv.KeysHash) *hashSurvey {
	others := reachableOthers(u.Node.Status())
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	h := &hashSurvey{revision: at.Revision, responses: make(chan memberHash), stop: func() { cancel(); asking.Wait() }}
	asking.Go(func() {
		defer close(h.responses)
		checker := hashcheck.Checker{Node: u.Node, Store: u.Store, Retry: pollWhileOn}
		for _, m := range others {
			if sum := checker.HashOf(ctx, m.ID, at); sum != nil {
				select {
				case h.responses <- memberHash{m.Name, *sum}:
				case <-ctx.Done():
					return
				}
			}
		}
	})
	return h
}

// reachableOthers returns the other members, except those to which this member has failed to connect.
// The leader comes last, because it should be spared the work.
func reachableOthers(members *cluster.Status) []cluster.MemberStatus {
	others := slices.DeleteFunc(slices.Clone(members.Members), func(m cluster.MemberStatus) bool {
		return m.ID == members.Self.ID || !m.Connected && m.ID != members.Leader && m.Err != ""
	})
	if i := slices.IndexFunc(others, func(m cluster.MemberStatus) bool { return m.ID == members.Leader }); i >= 0 {
		others[i], others[len(others)-1] = others[len(others)-1], others[i]
	}
	return others
}

// confirm returns the name of a member that has the given hash, or "" if none responds within the timeout.
// It returns an error if members respond, but all with another hash.
func (h *hashSurvey) confirm(sum uint32, timeout time.Duration) (member string, err error) {
	for deadline := time.After(timeout); ; {
		select {
		case r, more := <-h.responses:
			switch {
			case !more:
				return "", err
			case r.sum == sum:
				h.stop()
				return r.member, nil
			}
			err = fmt.Errorf("the keys at revision %d differ from those of %s", h.revision, r.member)
		case <-deadline:
			return "", err
		}
	}
}
