package drill

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/reasoncode"
)

// Situations that the drill notices itself.
const (
	unknownOutcome   = "a write with an unknown outcome"
	watchCompacted   = "a watch behind a compaction"
	watchResumed     = "a watch that etcd's client resumes"
	lockAwaited      = "a lock that is acquired after a wait"
	certificateUser  = "a user with a certificate"
	leaseExpired     = "an expired lease"
	redHealth        = "red health"
	crashDuringStart = "a crash during a start"
	readDamage       = "a read that meets damage"
	damagedBlobFile  = "a start with a damaged blob file"
	restored         = "a restore"
	outgrewQuota     = "more history for the backups than the quota"
	backupsExpired   = "the deletion of expired backups"
	holdRestored     = "a restore of a hold"
	lostWrites       = "faults that destroy acknowledged writes"
	missedChange     = "a lone member that has missed a change of access"
	operatorRejoins  = "the operator replaces a data directory"
	operatorSalvages = "the operator saves what is intact"
	operatorReforms  = "the operator re-forms the cluster"

	witnessTokenIssued   = "a witness with a witness token"
	witnessTokenReplaced = "the operator replaces a witness token"
)

// required lists the situations that a full drill must reach, besides each setting, client, fault and step.
// A drill that no longer reaches one has stopped testing the code for it. A code stands for that reason
// of `muster why`.
var required = []string{
	unknownOutcome, watchCompacted, leaseExpired, redHealth, crashDuringStart, readDamage, restored,
	lostWrites, operatorRejoins, operatorReforms, outgrewQuota, backupsExpired, holdRestored, quotaRefusal,
	memoryWait, floodOvertaken, damagedBlobFile, watchResumed, lockAwaited, certificateUser,
	reasoncode.NoQuorumReachable, reasoncode.NotApproved, "alarm_nospace", reasoncode.DiskFull, reasoncode.DiskStalled,
	reasoncode.ApplyStalled, "snapshot_receiving", "damage_repaired", "responses_waiting",
	reasoncode.ConflictLogsDiffer, reasoncode.LogInDoubt, "disk_reserve", "descriptor_limit", "not_serving",
	"degraded", "open_port", witnessTokenIssued,
	twoRegions, moveReversed, movePaused, moveLostLeader, moveCut,
	promotedAfterLoss, promotedAfterCut, oldMemberRejoins, lostWriteListed,
}

// situations counts how often each situation was reached in all runs.
type situations struct {
	mu     sync.Mutex
	counts map[string]int
}

func (s *situations) add(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.counts == nil {
		s.counts = map[string]int{}
	}
	s.counts[name]++
}

// missing returns the situations that should have been reached, and were not.
func (s *situations) missing() []string {
	want := slices.Clone(required)
	for _, setting := range settings {
		want = append(want, setting.name)
	}
	for _, client := range clients {
		want = append(want, client.name)
	}
	for _, a := range allActions() {
		want = append(want, a.name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(want, func(name string) bool { return s.counts[name] > 0 })
}

func (s *situations) String() string {
	var out strings.Builder
	for _, name := range slices.Sorted(maps.Keys(s.counts)) {
		fmt.Fprintf(&out, "%7d %s\n", s.counts[name], name)
	}
	return out.String()
}

// watchReasons counts each reason of `muster why` that a member reports during the run, once.
func (r *run) watchReasons() {
	for seen := map[string]bool{}; sleep(r.ctx, time.Second); {
		for _, h := range r.Hosts() {
			if s := h.Server(); s != nil {
				for _, reason := range s.Why() {
					if !seen[reason.Code] {
						seen[reason.Code] = true
						r.reach(reason.Code)
					}
				}
			}
		}
	}
}
