package backups

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/replicated"
	"github.com/musterhq/muster/internal/wait"
)

// assigner chooses the member that uploads the backups, during one term of this leader.
type assigner struct {
	*backups
	uploader cluster.NodeID
	lastSeen time.Time // when the uploader was last usable, or when this leader first saw it in the record
	search   backoff   // delays the next attempt to replace an active uploader
}

// assign runs on the leader. It replaces the member that uploads the backups if that member is gone, fails, is in the
// standby region, or is the leader itself.
func (s *backups) assign(ctx context.Context, _ uint64) {
	a := assigner{backups: s}
	for ctx.Err() == nil {
		st, timeout := s.current(), wait.NoTimeout
		if st.On {
			if err := a.step(ctx, st); err != nil {
				s.Log.Debug("the uploading member could not be chosen", "err", err) // the next step tries again
			}
			timeout = s.ElectionTimeout / 2 // an uploader that falls silent doesn't change the record
		}
		s.awaitChange(ctx, st, timeout)
	}
}

// These bound the pause between two attempts to replace an active uploader. The pause is needed because a
// replacement may interrupt a full backup, and the next member may fail too.
const (
	minSearchPause = 2 * time.Second
	maxSearchPause = 5 * time.Minute
)

// step starts a new folder of backups, or chooses another member to upload them, if either is needed.
func (a *assigner) step(ctx context.Context, st *state) error {
	if a.paused() {
		return nil
	}
	members := a.Node.Status()
	if st.Owner != ownerOf(members) {
		return a.update(ctx, func(e *edit) error {
			if e.Epoch == st.Epoch {
				e.startSeries(newSeriesName(members), members, a.Clock.Now())
			}
			return nil
		})
	}
	current, exists := members.Member(st.Uploader)
	if st.Uploader != a.uploader || exists && isUsable(current, members) {
		a.uploader, a.lastSeen = st.Uploader, time.Now()
	}
	gone := !exists || time.Since(a.lastSeen) >= a.ElectionTimeout
	failing := st.uploaderFails()
	local := a.backups.uploader.Load()
	idleLeader := st.Uploader == members.Self.ID && !members.AvoidWrites && (local == nil || local.currentWork() == nil)
	if !gone && !failing && !idleLeader && !replicated.IsRemote(members.Policy, current.Member) {
		if st.Uploader != members.Self.ID && st.Verified != nil && len(st.Failures) == 0 && a.search.over() {
			a.search = backoff{}
		}
		return nil
	}
	candidates := candidates(members, st.Uploader)
	if !gone && !failing {
		candidates = withoutRemote(candidates, members.Policy)
	}
	if len(candidates) == 0 || !gone && !a.search.over() {
		return nil
	}
	if failing && !gone && st.NowJob.pending() {
		return nil // the uploader hands the job over or ends it; each replacement would begin it again
	}
	next := a.firstThatWrites(ctx, st, candidates, gone || failing)
	switch {
	case next == 0 && !gone:
		a.search.failed(minSearchPause, 10*minSearchPause)
		return nil
	case next == 0: // no member can write, but an uploader is needed to report the cause
		next = candidates[0].ID
	case failing:
		a.search.failed(minSearchPause, maxSearchPause)
	}
	return a.update(ctx, func(e *edit) error {
		if e.Epoch == st.Epoch {
			e.Uploader = next
			e.Epoch++
		}
		return nil
	})
}

// isUsable reports whether the leader considers m able to take backups.
func isUsable(m cluster.MemberStatus, members *cluster.Status) bool {
	stalled := m.DiskStalled != 0 || m.ApplyStalled != 0
	return m.ID == members.Self.ID || m.Active && m.Connected && m.Progress != "snapshot" && !stalled
}

// candidates returns the members that could take over the backup uploads from current, best first. The followers come
// first, starting with the next higher ID, so that they take turns. Then comes the leader. Members in the standby
// region come last: they may lag, and every member must keep its history on disk until it is uploaded.
func candidates(members *cluster.Status, current cluster.NodeID) (list []cluster.MemberStatus) {
	var before, leader, remote []cluster.MemberStatus
	for _, m := range members.Members {
		switch {
		case m.ID == current || !isUsable(m, members):
		case m.ID == members.Self.ID:
			leader = append(leader, m)
		case replicated.IsRemote(members.Policy, m.Member):
			remote = append(remote, m)
		case m.ID < current:
			before = append(before, m)
		default:
			list = append(list, m)
		}
	}
	return slices.Concat(list, before, leader, remote)
}

// withoutRemote returns a copy of members without those in the standby region.
func withoutRemote(members []cluster.MemberStatus, p cluster.Policy) []cluster.MemberStatus {
	return slices.DeleteFunc(slices.Clone(members), func(m cluster.MemberStatus) bool { return replicated.IsRemote(p, m.Member) })
}

// firstThatWrites probes the candidates in turn, and returns the one that should upload, or 0; see bestOf.
func (a *assigner) firstThatWrites(ctx context.Context, st *state, candidates []cluster.MemberStatus, needed bool) cluster.NodeID {
	var probes []probe
	for i := 0; i < len(candidates) && st.bestOf(probes, false) == 0; i++ {
		probes = append(probes, a.probeAll(ctx, st.backupRecord, candidates[i:i+1], probeWrite, "")...)
	}
	return st.bestOf(probes, needed)
}

// reachableOthers returns the other members, omitting followers that this member has failed to reach. The leader comes
// last, so that followers are preferred for backup work.
func reachableOthers(members *cluster.Status) []cluster.MemberStatus {
	others := slices.DeleteFunc(slices.Clone(members.Members), func(m cluster.MemberStatus) bool {
		return m.ID == members.Self.ID || !m.Connected && m.ID != members.Leader && m.Err != ""
	})
	if i := slices.IndexFunc(others, func(m cluster.MemberStatus) bool { return m.ID == members.Leader }); i >= 0 {
		others[i], others[len(others)-1] = others[len(others)-1], others[i]
	}
	return others
}
