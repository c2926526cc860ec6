package backups

import (
	"slices"
	"time"

	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/backup/target"
)

// Settings say where and how often a cluster is backed up. Durations are as in 10s, 1h or 7d. Empty
// fields get their defaults.
type Settings struct {
	target.Config
	Every      string   `json:"every,omitempty"`       // time between two full backups
	Keep       string   `json:"keep,omitempty"`        // see archive.ParseKeep
	MaxLoss    string   `json:"max_loss,omitempty"`    // time within which a change is shipped; "off": only full backups
	MaxPending int64    `json:"max_pending,omitempty"` // bytes of compacted changes that may wait for the target
	Recipients []string `json:"encrypt_to,omitempty"`  // public keys of age
	Grace      string   `json:"grace,omitempty"`       // running time for which an expired file stays; may be 0s
	// Separate is set if each member may have a directory of its own. Otherwise all must see the same files.
	Separate bool `json:"separate_directories,omitempty"`
}

// These are the defaults of [Settings].
const (
	DefaultEvery      = "1h"
	DefaultKeep       = "24h,7d,4w"
	DefaultMaxLoss    = "10s"
	DefaultMaxPending = 1 << 30
	DefaultGrace      = "24h"
)

// Status is the state of a cluster's backups.
type Status struct {
	On         bool     `json:"on"`
	Settings   Settings `json:"settings"`             // with defaults; the last ones if backups are off
	Configured bool     `json:"configured,omitempty"` // the settings come from a member's configuration
	Series     string   `json:"series,omitempty"`     // the cluster's folder on the target
	Member     string   `json:"member,omitempty"`     // name of the member that uploads

	// OK reports whether backups are on, one is verified, and there are no problems.
	OK       bool      `json:"ok"`
	Problems []Problem `json:"problems"`
	Notes    []string  `json:"notes,omitempty"` // facts that need no action, such as a past gap
	// ReadOnly is set if the cluster can't write: the member has no quorum, or fewer members can store a write than the
	// setting min-copies requires. [Client.Save] can still take a backup then.
	ReadOnly bool `json:"read_only,omitempty"`

	LastFull *Full          `json:"last_full,omitempty"` // the newest verified full backup
	NextFull time.Time      `json:"next_full,omitzero"`
	Shipped  *archive.Point `json:"shipped,omitempty"` // the newest state on the target
	Holds    []archive.Hold `json:"holds,omitempty"`   // including those of earlier series
	Earlier  []Earlier      `json:"earlier,omitempty"` // the newest first
	// IdleUntil is set if an idle cluster has skipped uploads. The store has not changed between the last uploaded
	// backup file and this time, although no file on the backup target says so yet.
	IdleUntil    time.Time `json:"idle_until,omitzero"`
	Time         time.Time `json:"time,omitzero"` // the current time, as backups record it
	PendingBytes int64     `json:"pending_bytes"`
	HistoryBytes int64     `json:"history_bytes"` // compacted history that only backups keep on this member

	Work      *Work `json:"work,omitempty"`      // nil: no long task is running
	NowJob    Job   `json:"now_job,omitzero"`    // see Client.Now
	VerifyJob Job   `json:"verify_job,omitzero"` // see Client.Verify
}

// CurrentHolds returns the holds in the current series.
func (st Status) CurrentHolds() []archive.Hold {
	return slices.DeleteFunc(slices.Clone(st.Holds), func(h archive.Hold) bool { return h.Series != "" })
}

// Earlier is a series from before a recovery or a restore. The cluster's current series continues it.
type Earlier struct {
	Series    string         `json:"series"`
	End       archive.End    `json:"end,omitzero"`
	Kept      string         `json:"kept,omitempty"` // why the cluster doesn't prune the series
	Holds     []archive.Hold `json:"holds,omitempty"`
	LostHolds []string       `json:"lost_holds,omitempty"` // names of the holds that the target can't restore
}

// Problem is a fault of the backups that needs an operator's attention. `muster why` reports it under the same Code.
type Problem struct {
	Code string `json:"code"`
	Text string `json:"text"`
	Next string `json:"next"` // what to do
}

// Full describes a full backup that was verified by reading it back.
type Full struct {
	Name     string    `json:"name"`
	Time     time.Time `json:"time"` // when it was taken, or last found to have the current state
	Revision int64     `json:"revision"`
	Bytes    int64     `json:"bytes"`
	Member   string    `json:"member"`
	Checked  string    `json:"checked"` // what was checked, in words
}

// Work is a long task that is running on the member that uploads the backups.
type Work struct {
	What    string `json:"what"` // such as "uploading a full backup"
	Percent int    `json:"percent"`
}

// Job is a full backup or a verification that an operator has requested. It survives a change of the uploading member.
// Requests are numbered from 1, and one run of the job serves all that are pending.
type Job struct {
	Requested uint64 `json:"requested"`        // number of the last request
	Done      uint64 `json:"done"`             // number of the last request that has ended
	Result    string `json:"result,omitempty"` // what was done for that request, in words
	Error     string `json:"error,omitempty"`  // why it failed
}

// Changed is the response to a change of the backup settings.
type Changed struct {
	Done     string   `json:"done"`
	Series   string   `json:"series,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	Settings Settings `json:"settings,omitzero"` // after the change, with defaults
}

// Held is the response to a request to keep a named restore point (a hold).
type Held struct {
	Done string `json:"done"`
	archive.Hold
	Warning string `json:"warning,omitempty"`
}

// Saved is a member's response when it is asked to take a full backup on its own.
type Saved struct {
	Done    string   `json:"done"`
	Full    *Full    `json:"full"`
	Missing []string `json:"missing"` // empty if a quorum has confirmed that the backup has all acknowledged writes
}
