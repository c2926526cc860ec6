package backups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/etcd/archive"
	"github.com/musterhq/muster/internal/etcd/journal"
	"github.com/musterhq/muster/internal/etcd/service"
)

// Feature is required before a cluster's backups are first set. It covers the journal and the record.
const Feature cluster.Feature = "backup"

// record is the replicated state of the service. It is stored as JSON in [journal.State]. A member of an older
// release drops unknown fields when it updates the record, so a new field that must be kept needs a new feature.
type record struct {
	On       bool      `json:"on"`
	Settings Settings  `json:"settings"`
	Since    time.Time `json:"since"` // when backups to this target began
	// Configuration is the checksum of the settings that a member has last applied from its configuration.
	Configuration string `json:"configuration,omitempty"`
	Configured    bool   `json:"configured,omitempty"` // the settings are still those from that configuration

	Series string `json:"series"`
	Owner  string `json:"owner"` // ID and generation of the cluster that began the series

	Uploader cluster.NodeID `json:"uploader"`
	Epoch    uint64         `json:"epoch"` // increases with each change of the uploader, settings or series

	progress

	NowJob    Job `json:"now_job"`
	VerifyJob Job `json:"verify_job"`
}

// progress is the part of the record that belongs to one series on one target.
type progress struct {
	// Markers has the ID that each member has read from the series' marker file. The IDs differ if the
	// members don't share the target. Marker is the ID that the last uploader has read.
	Markers map[cluster.NodeID]string `json:"markers,omitempty"`
	Marker  string                    `json:"marker,omitempty"`

	Shipped *point `json:"shipped,omitempty"` // the end of the last file of changes
	Gap     *gap   `json:"gap,omitempty"`     // the last gap between two files of changes
	// ChainStart is the position from which the changes up to Shipped have no gap. A restore can apply these
	// changes only to a full backup that was taken at or after ChainStart.
	ChainStart uint64 `json:"chain_start,omitempty"`

	Uploaded *full `json:"uploaded,omitempty"` // a full backup that is not verified yet
	Verified *full `json:"verified,omitempty"` // the newest verified full backup
	FullDue  bool  `json:"full_due,omitempty"` // a full backup is needed at once

	Inventory inventory        `json:"inventory"`
	Damage    []damage         `json:"damage,omitempty"`
	Failures  map[task]failure `json:"failures,omitempty"`
}

// point is an [archive.Point] with other JSON tags. The record needs the position, which the API leaves out.
type point struct {
	Position journal.Position `json:"position"`
	Revision int64            `json:"revision"`
	Time     time.Time        `json:"time"`
}

// gap is a period whose changes did not reach the target.
type gap struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// full describes a full backup.
type full struct {
	Full
	Position journal.Position `json:"position"`
	Summary  archive.Summary  `json:"summary"`
	Agreed   string           `json:"agreed,omitempty"` // name of another member that has the same hash
	Job      uint64           `json:"job"`              // number of the last request that this backup fulfills
	Took     time.Duration    `json:"took"`
}

// task is a part of the uploader's work. Its value completes the message "MEMBER can't …".
type task string

const (
	taskOpen   task = "use the target"
	taskShip   task = "ship changes"
	taskFull   task = "take a full backup"
	taskVerify task = "verify a backup"
	taskScrub  task = "check the files on the target"
	taskExpire task = "delete expired backups"
)

// tasks lists all tasks, the most important first.
var tasks = []task{taskOpen, taskShip, taskFull, taskVerify, taskScrub, taskExpire}

// hasFailed reports whether the last attempt of a task has failed.
func (r *record) hasFailed(t task) bool { return r.Failures[t] != failure{} }

// uploaderFails reports whether the current uploader has failed to write to the target. Failures of earlier
// uploaders don't count. They stay in the record until the task succeeds, so a new uploader would otherwise be
// replaced before it has finished a long backup.
func (r *record) uploaderFails() bool {
	return slices.ContainsFunc([]task{taskOpen, taskShip, taskFull}, func(t task) bool {
		return r.hasFailed(t) && r.Failures[t].Epoch == r.Epoch
	})
}

// failure is the last error of a task.
type failure struct {
	Member string `json:"member"`
	Epoch  uint64 `json:"epoch"`
	Error  string `json:"error"`
}

// newest returns the newest full backup that is not known to be damaged, or nil.
func (r *record) newest() *full {
	if r.Uploaded != nil {
		return r.Uploaded
	}
	return r.Verified
}

// endsGap reports whether the full backup f, which may be nil, was taken after the last gap.
func (r *record) endsGap(f *full) bool {
	return f != nil && f.Position.Seq >= r.ChainStart
}

// nextFull returns the time at which the next full backup is due. The result may be in the past.
func (r *record) nextFull(every time.Duration, now time.Time) time.Time {
	last := r.newest()
	if r.FullDue || !r.endsGap(last) || r.NowJob.Requested > max(r.NowJob.Done, last.Job) {
		return now
	}
	if r.hasFailed(taskFull) || r.hasFailed(taskVerify) && r.Uploaded == nil { // the failure is reported until a backup succeeds
		return now
	}
	if last.Time.After(now.Add(every)) { // a clock was wrong
		return now
	}
	return last.Time.Add(every)
}

// startSeries switches to the series with the given name, and discards the progress.
func (r *record) startSeries(name string, st *cluster.Status, now time.Time) {
	r.Series, r.Owner, r.Since, r.progress = name, ownerOf(st), now, progress{}
	r.Epoch++
}

// ownerOf identifies a cluster. A restored or re-formed cluster is a new owner.
func ownerOf(st *cluster.Status) string { return fmt.Sprintf("%s/%d", st.ClusterID, st.Generation) }

func newSeriesName(st *cluster.Status) string {
	return archive.SeriesName(st.Cluster, st.ClusterID.String())
}

// pending reports whether any request for the job is unfinished.
func (j *Job) pending() bool { return j.Requested > j.Done }

// end records the result of the requests up to number n, unless they have ended already.
func (j *Job) end(n uint64, result string, err error) {
	if n <= j.Done {
		return
	}
	j.Done, j.Result, j.Error = n, result, ""
	if err != nil {
		j.Result, j.Error = "", errorText(err)
	}
}

// errorText returns the text of err, shortened for the record.
func errorText(err error) string { return fmt.Sprintf("%.1000s", err.Error()) }

func decodeRecord(b []byte) (*record, error) {
	r := &record{}
	if len(b) == 0 {
		return r, nil
	}
	if err := json.Unmarshal(b, r); err != nil {
		return r, fmt.Errorf("decode the state of backups: %w", err)
	}
	return r, nil
}

// state is a record in decoded form. It is shared, and must not be modified.
type state struct {
	*record
	policy  policy
	version uint64
	err     error // the record or its settings are invalid
}

// current returns the state that this member has applied.
func (s *backups) current() *state {
	j := s.journal.State()
	if cached := s.cached.Load(); cached != nil && cached.version == j.Version {
		return cached
	}
	st := &state{version: j.Version}
	if st.record, st.err = decodeRecord(j.Record); st.err == nil && st.On {
		st.policy, st.err = st.Settings.parse()
	}
	s.cached.Store(st)
	return st
}

// edit is a change of the record that is being prepared.
type edit struct {
	*record
	journal *journal.State // as it is before the change
	trim    uint64         // see journal.Command
}

// update calls change with a copy of the record, and replicates the copy if it was modified. It calls
// change again if another member has changed the record meanwhile.
func (s *backups) update(ctx context.Context, change func(*edit) error) error {
	for {
		j := s.journal.State()
		r, err := decodeRecord(j.Record)
		if err != nil {
			return err
		}
		e := &edit{record: r, journal: j}
		if err := change(e); err != nil {
			return err
		}
		encoded, err := json.Marshal(r)
		if err != nil || slices.Equal(encoded, j.Record) && e.trim <= j.Start.Seq {
			return err
		}
		command, err := s.journal.Encode(journal.Command{
			Version: j.Version, Record: encoded, On: r.On, Seed: time.Now().UnixNano(), Trim: e.trim,
		})
		if err != nil {
			return err
		}
		if err := service.Propose(ctx, s.Node, s.RequestTimeout, command); !errors.Is(err, journal.ErrStale) {
			return err
		}
	}
}
