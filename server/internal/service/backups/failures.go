package backups

import (
	"context"
	"maps"
	"slices"
)

// task is the code of a part of the uploader's work. The codes are stored in the backup record, and must never change.
type task string

const (
	taskOpen    task = "open"
	taskShip    task = "ship"
	taskFull    task = "full"
	taskVerify  task = "verify"
	taskScrub   task = "scrub"
	taskCatalog task = "catalog"
	taskMerge   task = "merge"
	taskExpire  task = "expire"
)

// String returns the words that complete the message "MEMBER can't …".
func (t task) String() string { return taskTexts[t] }

var taskTexts = map[task]string{
	taskOpen:    "use the target",
	taskShip:    "ship changes",
	taskFull:    "take a full backup",
	taskVerify:  "verify a backup",
	taskScrub:   "check the files on the target",
	taskCatalog: "store the catalog",
	taskMerge:   "merge small files",
	taskExpire:  "delete expired backups",
}

// tasks lists all tasks, the most important first.
var tasks = []task{taskOpen, taskShip, taskFull, taskVerify, taskScrub, taskCatalog, taskMerge, taskExpire}

// hasFailed reports whether the last attempt of a backup task has failed.
func (r *backupRecord) hasFailed(t task) bool { return r.Failures[t] != failure{} }

// uploaderFails reports whether the member that now uploads the backups has failed to write to the target. Failures of
// its predecessors don't count. Those stay recorded until the failed task succeeds, so counting them would get the new
// member replaced before it could finish a long backup.
func (r *backupRecord) uploaderFails() bool {
	return slices.ContainsFunc([]task{taskOpen, taskShip, taskFull}, func(t task) bool {
		return r.hasFailed(t) && r.Failures[t].Epoch == r.Epoch
	})
}

// failure is the last error of a backup task.
type failure struct {
	Member string `json:"member"`
	Epoch  uint64 `json:"epoch"`
	Error  string `json:"error"`
}

// setFailure records the last error of a backup task.
func (r *backupRecord) setFailure(t task, f failure) {
	if r.Failures == nil {
		r.Failures = map[task]failure{}
	}
	r.Failures[t] = f
}

// storedBackupRecord is the form in which a [backupRecord], the state of the backup service, is replicated.
//
// This release stores the failure of a task under the task's code, but earlier releases understand only the keys in
// legacyKeys. While any member runs such a release, the old keys are used, so that this member can report and clear
// failures, and replace a failing uploader. A member that is downgraded later drops the failures with codes at its
// first update. A task that still fails then records its failure again.
type storedBackupRecord struct {
	backupRecord
	Legacy map[string]failure `json:"failures,omitempty"`
}

// legacyKeys has the keys under which earlier releases store the failures of backup tasks. They are part of the
// replicated format, so unlike the messages in taskTexts, they must never change.
var legacyKeys = map[task]string{
	taskOpen:    "use the target",
	taskShip:    "ship changes",
	taskFull:    "take a full backup",
	taskVerify:  "verify a backup",
	taskScrub:   "check the files on the target",
	taskCatalog: "store the catalog",
	taskMerge:   "merge small files",
	taskExpire:  "delete expired backups",
}

// withCodes returns the backup record with all its failures under their codes.
func (s *storedBackupRecord) withCodes() *backupRecord {
	for t, key := range legacyKeys {
		if f, ok := s.Legacy[key]; ok {
			s.setFailure(t, f)
			s.legacyFailures = true
		}
	}
	return &s.backupRecord
}

// stored returns r as it is replicated.
func (r *backupRecord) stored() storedBackupRecord {
	s := storedBackupRecord{backupRecord: *r}
	if !r.legacyFailures {
		return s
	}
	s.Failures, s.Legacy = maps.Clone(r.Failures), map[string]failure{}
	for t, f := range r.Failures {
		// Release 0.3.0 lacks these two tasks, so it would keep their keys for ever.
		if key, ok := legacyKeys[t]; ok && t != taskCatalog && t != taskMerge {
			s.Legacy[key] = f
			delete(s.Failures, t)
		}
	}
	return s
}

// othersAccept reports whether all other members that run accept req. An earlier release refuses unknown requests.
func (s *backups) othersAccept(ctx context.Context, req request) bool {
	ctx, cancel := context.WithTimeout(ctx, s.ElectionTimeout/2)
	defer cancel()
	for _, m := range reachableOthers(s.Node.Status()) {
		if _, err := ask[any](ctx, s, m.ID, req); err != nil {
			return false
		}
	}
	return true
}
