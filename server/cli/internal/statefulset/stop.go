package statefulset

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/wait"
)

const (
	// removalTime is how long a stopping member waits to be removed after a scale-down, unless the quorum needs it. The
	// same limit applies if the member can't tell whether the StatefulSet was scaled down.
	removalTime = 45 * time.Second
	// quorumTime is the maximum time that a member delays its shutdown to preserve the quorum. It is shorter than the
	// Helm chart's terminationGracePeriodSeconds.
	quorumTime = time.Hour
	// leaderlessTime is the time without a leader after which the quorum counts as lost.
	leaderlessTime = 15 * time.Second
)

// BeforeStop blocks until it is safe to stop m. If the StatefulSet no longer includes this pod, it waits for the leader
// to remove m, which may need m's vote. It also waits while the other members need m for a quorum. Kubernetes doesn't
// check that: under the Parallel policy, a rollout ignores both disruption budgets and the readiness of pods with lower
// ordinals.
//
// The caller must keep [Pod.Run] running during the wait, and cancel ctx once m has stopped.
func (p *Pod) BeforeStop(ctx context.Context, m Member, s Settings) {
	if m.Status().ClusterID.IsZero() {
		return
	}
	start := time.Now()
	lastResponse, lastLeader := start, start
	var logged time.Time
	logWait := func(msg string, args ...any) {
		if time.Since(logged) >= 30*time.Second {
			p.log.Warn(msg, args...)
			logged = time.Now()
		}
	}
	for ; ctx.Err() == nil; _ = wait.Sleep(ctx, pollInterval) {
		want, err := p.api.ordinals(ctx, p.set)
		st := m.Status()
		if st.Leader != 0 {
			lastLeader = time.Now()
		}
		if err != nil {
			// Keep retrying after 401 and 403 too, which can be temporary, for example while an API server starts.
			if errors.Is(err, errNotFound) || len(st.Members) == 1 || time.Since(lastResponse) >= removalTime {
				p.log.Warn("the number of replicas is unknown, so this node remains a member", "err", err)
				return
			}
			logWait("not stopping yet, because the number of replicas is unknown", "err", err)
			continue
		}
		lastResponse = time.Now()
		needed, missing := neededForQuorum(st, p.set, want, func(name string) podState { return p.api.podState(ctx, name) })
		switch {
		case needed && time.Since(lastLeader) < leaderlessTime && time.Since(start) < quorumTime:
			logWait("not stopping yet, because the other members have no quorum without this one; repair the pods that are not ready",
				"unavailable_voters", missing, "time_left", (quorumTime - time.Since(start)).Round(time.Second))
		case !surplus(p.set, p.base.Name, want):
			// Refill the Kubernetes Secret, which the upgrade that stops this pod may have emptied. If this attempt
			// fails, the other members refill it later.
			if st.Leader != 0 {
				_, _ = p.fillSecret(ctx, st.ClusterID.String(), s)
			}
			return
		case time.Since(start) >= removalTime:
			p.log.Warn("this member was not removed in time; if the others have no quorum without it, raise the number of replicas again")
			return
		case logged.IsZero():
			p.log.Info("the StatefulSet has shrunk; waiting for the leader to remove this member", "replicas", want.replicas)
			logged = time.Now()
		}
	}
}

// neededForQuorum reports whether the member with status st should delay its stop, because the
// other voters have no quorum now but may have one later. missing names the unavailable voters.
//
// This differs from `muster check --can-stop` on purpose. Kubernetes has already decided on the stop, and replaces the
// pod only afterwards. If the member waited for a check that never passes, it would block its own repair.
func neededForQuorum(st *cluster.Status, set string, want ordinals, podOf func(name string) podState) (needed bool, missing []string) {
	voters := slices.DeleteFunc(slices.Clone(st.Members), func(m cluster.MemberStatus) bool { return m.Role != cluster.Voter })
	if self, _ := st.Member(st.Self.ID); self.Role != cluster.Voter || want.replicas == 0 {
		return false, nil
	}
	available, allStop := 0, true
	for _, m := range voters {
		if m.ID == st.Self.ID {
			continue
		}
		var pod podState
		if m.Connected && ordinal(set, m.Name) >= 0 {
			pod = podOf(m.Name)
		}
		leaves := surplus(set, m.Name, want)
		if m.Connected && (!pod.terminating || leaves || surplus(set, st.Self.Name, want)) {
			allStop = false
		}
		// Of two terminating pods, the higher ordinal stops first. Otherwise each would wait for the other.
		stopsFirst := pod.terminating && ordinal(set, m.Name) > ordinal(set, st.Self.Name)
		if m.Connected && !pod.unready && !leaves && !stopsFirst {
			available++
		} else {
			missing = append(missing, m.Name)
		}
	}
	// Don't wait if all pods are stopping. A rollout never deletes them all at once, so an operator has done it on
	// purpose, for example to turn TLS on.
	if allStop || available > len(voters)/2 {
		return false, nil
	}
	// The other voters have no quorum without this member. Wait only if that can change, because an unavailable voter
	// may return or the StatefulSet will add a voter.
	return len(missing) > 0 || want.replicas > len(voters), missing
}
