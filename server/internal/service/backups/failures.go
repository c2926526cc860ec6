package backups

import (
	"slices"
)

// task identifies one kind of backup work. Its values are part of the replicated state, and must never change.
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

	taskSafeguards task = "safeguards"
)

// String returns the words that complete the message "MEMBER can't …".
func (t task) String() string {
	return tasks[slices.IndexFunc(tasks, func(names taskNames) bool { return names.code == t })].text
}

type taskNames struct {
	code task
	text string // for messages
	// legacyKey is the key of this task in the failures of old records, or "" if it has none; see decodeRecord.
	legacyKey string
}

// tasks lists all backup tasks, the most important first.
var tasks = []taskNames{
	{taskOpen, "use the target", "use the target"},
	{taskShip, "ship changes", "ship changes"},
	{taskSafeguards, "store the policy and the authority", ""},
	{taskFull, "take a full backup", "take a full backup"},
	{taskVerify, "verify a backup", "verify a backup"},
	{taskScrub, "check the files on the target", "check the files on the target"},
	{taskCatalog, "store the catalog", ""},
	{taskMerge, "merge small files", ""},
	{taskExpire, "delete expired backups", "delete expired backups"},
}

// writingTasks are the tasks whose failure makes the leader replace the uploader.
var writingTasks = []task{taskOpen, taskShip, taskSafeguards, taskFull}

// hasFailed reports whether the last attempt of a backup task has failed.
func (r *backupRecord) hasFailed(t task) bool { return r.Failures[t] != failure{} }

// uploaderFails reports whether the current backup uploader has failed to write to the target. It ignores the failures
// of earlier uploaders, which stay on record until the task succeeds. Otherwise a new uploader would be replaced before
// it could finish a long backup.
func (r *backupRecord) uploaderFails() bool {
	return slices.ContainsFunc(writingTasks, func(t task) bool {
		return r.hasFailed(t) && r.Failures[t].Epoch == r.Epoch
	})
}

// failure is the last error of a backup task.
type failure struct {
	Member string `json:"member"`
	Epoch  uint64 `json:"epoch"`
	Error  string `json:"error"`
}
