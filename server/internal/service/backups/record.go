package backups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/journal"
	"github.com/musterhq/muster/server/internal/backup/archive"
	"github.com/musterhq/muster/server/internal/service"
)

// backupRecord is the replicated state of the service. It is stored as JSON in [journal.State]. A member of the previous
// release drops unknown fields when it updates the record, so a new field that must be kept needs a cluster version.
type backupRecord struct {
	On       bool      `json:"on"`
	Settings Settings  `json:"settings"`
	Since    time.Time `json:"since"` // when backups to this target began
	// Configuration is the checksum of the backup settings that a member has last applied from its configuration.
	Configuration string `json:"configuration,omitempty"`
	Configured    bool   `json:"configured,omitempty"` // the settings are still those from that configuration
	// Configurations holds the backup settings that each member was started with. In old records, it is missing
	// and is rebuilt using the checksum in the Configuration field.
	Configurations *configurations `json:"configurations,omitempty"`
	// Plain is set if the operator has chosen plain text for the current target, or if the cluster wrote plain text there
	// before a recovery; see checkPlain.
	Plain bool `json:"plain,omitempty"`
	// Movable is set if requests may choose another target; see mayMove. It is false once a member's configuration has
	// had a say in the target, and in a record that release 0.6.0 or earlier has written.
	Movable bool `json:"movable,omitempty"`
	// NotResumed is set from the restore of a cluster that had backups until backups are set or switched off.
	NotResumed bool `json:"not_resumed,omitempty"`

	Series string `json:"series"`
	Owner  string `json:"owner"` // ID and generation of the cluster that began the series
	// Parent names the series that Series continues: the one that the cluster was restored from, or that it wrote before
	// it recovered from a lost quorum or was copied. Cause says which. Release 0.6.0 drops both fields.
	Parent string        `json:"parent,omitempty"`
	Cause  archive.Cause `json:"cause,omitempty"`

	Uploader cluster.NodeID `json:"uploader"`
	Epoch    uint64         `json:"epoch"` // increases with each change of the uploader, settings or series

	progress

	NowJob    Job `json:"now_job"`
	VerifyJob Job `json:"verify_job"`
}

// progress is the part of the replicated backup state that is reset when the backups move to another folder or target.
type progress struct {
	// Markers detects members that don't share the same backup storage. It maps each member to the random ID that it
	// read from the backup folder's marker file. Marker is the ID read by the most recent uploader.
	Markers map[cluster.NodeID]string `json:"markers,omitempty"`
	Marker  string                    `json:"marker,omitempty"`
	// Preferred is the ID of the folder that gets the backups if the members see different ones; see choosePreferred.
	// Unwritable has the error of each member whose last probe has failed. Release 0.6.0 drops both fields, and the next
	// probes set them again.
	Preferred  string                    `json:"preferred,omitempty"`
	Unwritable map[cluster.NodeID]string `json:"unwritable,omitempty"`

	Shipped *point `json:"shipped,omitempty"` // the end of the last file of changes
	Gap     *gap   `json:"gap,omitempty"`     // the last gap between two files of changes
	// LastFile is the time of the last incremental backup that was actually uploaded. It is set only while the cluster
	// is idle, when the uploader advances Shipped.Time without writing files.
	LastFile time.Time `json:"last_file,omitzero"`
	// Dropped is when the cluster last discarded its backlog of changes without backing them up. Old records
	// may lack it; see lastKnownCurrent.
	Dropped time.Time `json:"dropped,omitzero"`
	// Jumps lists the jumps of the clock, which the uploader copies to the catalog.
	Jumps archive.Jumps `json:"jumps,omitzero"`
	// ChainStart is a sequence number in the store's journal of changes. From there to the last upload, the incremental
	// backups have no gap. A restore can apply them only to a full backup that was taken at or after ChainStart.
	ChainStart uint64 `json:"chain_start,omitempty"`

	Uploaded *full `json:"uploaded,omitempty"` // a full backup that is not verified yet
	Verified *full `json:"verified,omitempty"` // the newest verified full backup
	FullDue  bool  `json:"full_due,omitempty"` // a full backup is needed at once

	// Previous names the backup folder that the cluster used before it recovered from a lost quorum. It is cleared when
	// checkPrevious has found out whether those backups are encrypted.
	Previous string `json:"previous,omitempty"`
	// Used lists the addresses of former backup targets where the cluster created its current or previous folder. If
	// the cluster switches back to such a target, the folder must still exist; see mayCreate.
	Used []string `json:"used,omitempty"`

	Holds     []archive.Hold `json:"holds,omitempty"`
	LostHolds []string       `json:"lost_holds,omitempty"` // names of the holds that the target can't restore
	// Earlier lists the series on the target that this one continues, the newest first; see earlier.go. Release 0.6.0
	// drops the field, but the uploader then rebuilds it.
	Earlier []Earlier `json:"earlier,omitempty"`
	// Uptime is the total time for which backups have run. Its copy in archive.Catalog is updated less often.
	Uptime time.Duration `json:"uptime_ns,omitempty"`

	// These fields let the cluster detect clones that were made by copying its disks; see copies.go.
	Disks   map[cluster.NodeID]diskID `json:"disks,omitempty"`
	Writers map[string][]string       `json:"writers,omitempty"` // of the last catalogs, by the marker of their folder
	Left    string                    `json:"left,omitempty"`    // why the cluster stopped using its previous series

	// Safeguards is the [cluster.Safeguards.Index] from which on the policy may still have to be uploaded. Release 0.6.0
	// resets it to 0.
	Safeguards uint64 `json:"safeguards,omitempty"`

	Inventory inventory        `json:"inventory"`
	Damage    []damage         `json:"damage,omitempty"`
	Failures  map[task]failure `json:"failed_tasks,omitempty"`
}

// point is an [archive.Point] as it is stored in the replicated backup state. Only the JSON tags differ: this form
// includes the field Position, which the HTTP API leaves out.
type point struct {
	Position journal.Position `json:"position"`
	Revision int64            `json:"revision"`
	Time     time.Time        `json:"time"`
}

// gap is a period whose changes did not reach the backup target.
type gap struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// full describes a full backup.
type full struct {
	Full
	Position journal.Position `json:"position"`
	Tag      string           `json:"tag,omitempty"` // of the file when it was verified
	Summary  archive.Summary  `json:"summary"`
	Agreed   string           `json:"agreed,omitempty"` // name of another member that has the same hash
	Job      uint64           `json:"job"`              // number of the last request that this backup fulfills
	Took     time.Duration    `json:"took"`
}

// newest returns the newest full backup that is not known to be damaged, or nil.
func (r *backupRecord) newest() *full { return cmp.Or(r.Uploaded, r.Verified) }

// endsGap reports whether the full backup f was taken after the latest gap in the uploaded changes. f may be nil.
func (r *backupRecord) endsGap(f *full) bool {
	return f != nil && f.Position.Seq >= r.ChainStart
}

// nextFull returns the time at which the next full backup is due. The result may be in the past.
func (r *backupRecord) nextFull(every time.Duration, now time.Time) time.Time {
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

// maxUsed is the number of former backup targets that progress.Used remembers.
const maxUsed = 8

// startSeries resets the progress of the backups, so that they start over in another folder or on another target.
func (r *backupRecord) startSeries(name string, st *cluster.Status, now time.Time) {
	next := progress{Previous: r.Previous, Used: r.Used}
	if len(r.Markers) > 0 {
		next.Used = append([]string{r.Settings.address()}, r.Used[:min(len(r.Used), maxUsed-1)]...)
	}
	cause := archive.Copied
	switch {
	case name == r.Series: // the new target may have the same files, now or later, so everything that protects them stays
		next.Holds, next.Disks, next.Writers, next.Jumps = r.Holds, r.Disks, r.Writers, r.Jumps
		next.Earlier = r.Earlier
	case r.Owner != ownerOf(st):
		cause, next.Previous, next.Earlier = archive.Recovered, cmp.Or(r.Previous, r.Series), r.Earlier
		next.Disks = r.Disks                    // the recovery may have run on copies; see checkDisks
		if r.Series != "" && r.Previous == "" { // keep the holds, because the old series' catalog may lack the newest
			next.Earlier = append([]Earlier{{Series: r.Series, Holds: mergeHolds(r.Series, r.Holds, nil)}}, r.Earlier...)
		}
	default: // a copy of the cluster
		next = progress{}
	}
	if name != r.Series && r.Series != "" && r.Previous == "" { // a series has no backups until Previous is cleared
		r.Parent, r.Cause = r.Series, cause
	}
	r.Series, r.Owner, r.Since, r.progress = name, ownerOf(st), now, next
	r.Epoch++
}

// ownerOf identifies a cluster as the owner of backups. The result changes after a restore or a quorum recovery.
func ownerOf(st *cluster.Status) string { return fmt.Sprintf("%s/%d", st.ClusterID, st.Generation) }

func newSeriesName(st *cluster.Status) string {
	return archive.SeriesName(st.Cluster, st.ClusterID.String())
}

// pending reports whether any request for the job is unfinished.
func (j *Job) pending() bool { return j.Requested > j.Done }

// end marks all requests up to number n as done and records their result, unless they are already done.
func (j *Job) end(n uint64, result string, err error) {
	if n <= j.Done {
		return
	}
	j.Done, j.Result, j.Error = n, result, ""
	if err != nil {
		j.Result, j.Error = "", errorText(err)
	}
}

// errorText returns the text of err, shortened for the replicated backup record.
func errorText(err error) string { return fmt.Sprintf("%.1000s", err.Error()) }

func decodeRecord(b []byte) (*backupRecord, error) {
	if len(b) == 0 {
		return &backupRecord{}, nil
	}
	var stored struct {
		backupRecord
		// The records of releases 0.3.0 and 0.4.0 may have their failures only in Legacy.
		Legacy map[string]failure `json:"failures"`
	}
	if err := json.Unmarshal(b, &stored); err != nil {
		return &stored.backupRecord, fmt.Errorf("decode the state of backups: %w", err)
	}
	for _, t := range tasks {
		if f, ok := stored.Legacy[t.legacyKey]; ok {
			stored.Failures = with(stored.Failures, t.code, f)
		}
	}
	return &stored.backupRecord, nil
}

// state is the replicated backup state in decoded form. It is shared, and must not be modified.
type state struct {
	*backupRecord
	policy  policy
	version uint64
	err     error // the record or its settings are invalid
}

// current returns the replicated backup state that this member has applied.
func (s *backups) current() *state {
	j := s.journal.State()
	if cached := s.cached.Load(); cached != nil && cached.version == j.Version {
		return cached
	}
	st := &state{version: j.Version}
	if st.backupRecord, st.err = decodeRecord(j.Record); st.err == nil && st.On {
		st.policy, st.err = st.Settings.parse()
	}
	s.cached.Store(st)
	return st
}

// edit is a change of the replicated backup record that is being prepared.
type edit struct {
	*backupRecord
	journal *journal.State // as it is before the change
	trim    uint64         // see journal.Command
}

// update calls change with a copy of the replicated backup record, and replicates the copy if it was modified. It calls
// change again if another member has changed the backup record meanwhile.
func (s *backups) update(ctx context.Context, change func(*edit) error) error {
	for {
		j := s.journal.State()
		r, err := decodeRecord(j.Record)
		if err != nil {
			return err
		}
		e := &edit{backupRecord: r, journal: j}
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
