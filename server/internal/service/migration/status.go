package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/kv/migrationstate"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

// A [Status] may report these phases in addition to the stored phases of package migrationstate.
const (
	None      migrationstate.Phase = "none"
	Copying   migrationstate.Phase = "copying"    // Following, before the first snapshot is complete
	MovedBack migrationstate.Phase = "moved_back" // Finished, and then Back has succeeded
	Stopped   migrationstate.Phase = "stopped"    // a migration to another cluster has stopped this cluster's writes
)

// Status is the response to GET /v1/migration. It contains no keys and no credentials.
type Status struct {
	Phase    migrationstate.Phase `json:"phase"`
	From     []string             `json:"from,omitempty"`
	Revision int64                `json:"revision"`
	Behind   int64                `json:"behind"` // number of revisions, if SourceRevision is known

	// Agrees is set if etcd and muster had the same data at revision Compared, and the connection used for the
	// comparison is still up. After the switchover, it also requires that neither cluster has changed.
	Agrees   bool  `json:"agrees"`
	Compared int64 `json:"compared_revision"`

	Stopped  bool      `json:"source_writes_stopped"` // the migration stops, or has stopped, the source's writes
	Failure  string    `json:"finish_failure,omitempty"`
	Deadline time.Time `json:"finish_deadline,omitzero"`

	ReadOnly bool `json:"read_only"`                      // a migration makes this cluster refuse writes
	Changed  bool `json:"changed_since_switch,omitempty"` // this cluster has taken writes since the switch
	Progress
}

// Progress is the part of a Status that only the leader knows.
type Progress struct {
	SourceRevision int64  `json:"source_revision"` // 0: not known
	Rate           int64  `json:"revisions_per_second"`
	Activity       string `json:"activity,omitempty"`
	Difference     string `json:"difference,omitempty"`
	Problem        string `json:"problem,omitempty"`      // the last error, until a retry makes progress
	Verified       bool   `json:"verified,omitempty"`     // everything was compared over the current connection to etcd
	Alarm          *bool  `json:"source_alarm,omitempty"` // whether etcd has the migration's alarm now; nil: not known

	// Settings describes each of etcd's [Settings] that differs from the leader's, or is unknown.
	Settings []string `json:"settings,omitempty"`
}

// respond answers a member's status request to the leader with the [Status] as JSON.
func (m *Migrator) respond(ctx context.Context, _ cluster.NodeID, _ []byte) ([]byte, error) {
	r, err := m.latest(ctx)
	if err != nil {
		return nil, err
	}
	p := m.check(ctx, r)
	p.Settings = m.settingsDifferences()
	return json.Marshal(m.statusWith(r, p))
}

// Status returns the migration's status. It asks the leader for etcd's current state if necessary.
func (m *Migrator) Status(ctx context.Context) (Status, error) {
	r, err := m.latest(ctx)
	if err != nil || !involvesSource(r) {
		return m.statusWith(r, Progress{}), err
	}
	response, err := m.Node.Ask(ctx, m.Node.Status().Leader, []byte{service.MigrationRequest}) // the leader may be this member
	if err != nil {
		return Status{}, fmt.Errorf("%w: the leader does not respond: %s", muster.ErrNotLeader, err.Error())
	}
	var leaders Status
	err = json.Unmarshal(response, &leaders)
	return m.statusWith(r, leaders.Progress), err
}

// involvesSource reports whether the migration's status depends on etcd's current state.
func involvesSource(r *migrationstate.Record) bool {
	return needsSource(r.Control) || r.Phase == migrationstate.Finished && r.Returned == 0
}

// check returns the migration's progress on the leader, updated with what etcd reports now.
func (m *Migrator) check(ctx context.Context, r *migrationstate.Record) Progress {
	if !involvesSource(r) {
		return Progress{}
	}
	timeout := connectTimeout
	if deadline, ok := ctx.Deadline(); ok { // leave time to report that etcd does not respond
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	m.checking.Lock() // anybody may ask for the status, so limit the load on etcd
	defer m.checking.Unlock()
	if r.Phase == migrationstate.Finished {
		return m.checkFinished(ctx, r)
	}
	if m.leading.Load() != r.Seq { // the work on an earlier phase is still ending
		return Progress{}
	}
	p, etcd := m.currentProgress(), m.verified.Load()
	if etcd == nil {
		return p
	}
	revision, revisionErr := etcd.revision(ctx)
	users, usersErr := etcd.users(ctx)
	if err := cmp.Or(revisionErr, usersErr, p.readAlarm(ctx, etcd)); err != nil {
		return Progress{Problem: "can't read from etcd: " + err.Error()}
	}
	p.SourceRevision, p.Verified = revision, !usersDiffer(users, m.users())
	p.noteProblem(m.checkQuotas(ctx, etcd))
	return p
}

// checkFinished checks whether etcd has changed since the switchover to muster.
func (m *Migrator) checkFinished(ctx context.Context, r *migrationstate.Record) (p Progress) {
	etcd := m.verified.Load()
	var err error
	if p.Verified = etcd != nil && p.readAlarm(ctx, etcd) == nil; !p.Verified {
		if etcd, err = m.connectSource(ctx, r, 0); err != nil {
			return Progress{Problem: err.Error()}
		}
		defer etcd.close()
		err = p.readAlarm(ctx, etcd)
	}
	if err == nil {
		p.SourceRevision, err = checkUnchanged(ctx, etcd, r)
	}
	switch {
	case errors.Is(err, errDiffers):
		p.Difference = err.Error()
		m.recordDifference(ctx, r, err)
	case err != nil && p.Verified && m.verified.Load() != etcd:
		return m.checkFinished(ctx, r) // the leader has closed its connection, perhaps because etcd has changed
	case err != nil:
		return Progress{Problem: "can't read from etcd: " + err.Error()}
	case !p.Verified && needsSource(r.Control):
		p.Activity = comparing // see session.observe
	case p.Verified:
		p.noteProblem(m.checkQuotas(ctx, etcd))
	}
	return p
}

// noteProblem records err as the reason why etcd and muster are not known to have the same data. It ignores nil.
func (p *Progress) noteProblem(err error) {
	if err != nil {
		p.Verified, p.Problem = false, err.Error()
	}
}

func (p *Progress) readAlarm(ctx context.Context, etcd *remote) error {
	alarms, err := etcd.alarms(ctx)
	if err == nil {
		p.Alarm = new(hasMigrationAlarm(alarms))
	}
	return err
}

func (m *Migrator) currentProgress() Progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.progress
}

func (m *Migrator) statusWith(r *migrationstate.Record, p Progress) Status {
	st := Status{
		Phase:    cmp.Or(r.Phase, None),
		From:     r.Source.Endpoints,
		Revision: m.revision(),
		Compared: r.Compared,
		Stopped:  r.Stopped,
		ReadOnly: r.ReadOnly() || hasMigrationAlarm(m.Store.Alarms()),
		Progress: p,
	}
	st.Difference = cmp.Or(r.Difference(), p.Difference)
	if r.Difference() == "" {
		st.Failure = r.Failure
	}
	switch {
	case r.Returned != 0:
		st.Phase, st.Compared, st.Changed = MovedBack, r.Returned, st.Revision != r.Returned
	case st.ReadOnly && !r.ReadOnly():
		return Status{Phase: Stopped, Revision: st.Revision, ReadOnly: true}
	case r.Phase == migrationstate.Following && !r.Copied:
		st.Phase = Copying
	case r.Phase == migrationstate.Finishing && r.Deadline != 0:
		st.Deadline = time.UnixMilli(r.Deadline)
	case r.Phase == migrationstate.Finished:
		st.Changed = changeSinceSwitch(r, m.summary()) != ""
		st.Stopped = *cmp.Or(p.Alarm, new(r.Stopped && st.Difference == ""))
	}
	if st.SourceRevision > 0 && r.ReadOnly() {
		st.SourceRevision = max(st.SourceRevision, st.Revision) // it was read earlier
		st.Behind = st.SourceRevision - st.Revision
	}
	st.Agrees = p.Verified && st.Compared > 0 && st.Difference == "" && !st.Changed && r.Phase != migrationstate.Aborted
	return st
}

func (m *Migrator) update(change func(*Progress)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.progress)
}

// report sets the text that describes the migration's current activity in [Status], and
// clears the last error.
func (m *Migrator) report(activity string) {
	m.update(func(p *Progress) { p.Activity, p.Problem = activity, "" })
}

// measure polls etcd's revision and updates Progress.SourceRevision and Progress.Rate,
// until an error occurs. Polling also detects an unresponsive etcd member, which a watch
// would not notice.
func (s *session) measure(ctx context.Context) error {
	type sample struct {
		at       time.Time
		revision int64
	}
	var samples []sample // of the last two seconds
	for {
		ours := max(s.revision(), s.Store.Migration().Last.Revision)
		theirs, err := s.source.revision(ctx)
		if err != nil {
			return err
		}
		if theirs < ours {
			return fmt.Errorf("%w: etcd went back to revision %d, and muster has revision %d", errDiffers, theirs, ours)
		}
		now := sample{time.Now(), s.Store.Migration().Last.Revision}
		samples = append(samples[max(0, len(samples)-10):], now)
		rate := float64(now.revision-samples[0].revision) / max(now.at.Sub(samples[0].at), checkInterval).Seconds()
		s.update(func(p *Progress) { p.SourceRevision, p.Rate = theirs, int64(rate+0.5) })
		if err := wait.Sleep(ctx, checkInterval); err != nil {
			return err
		}
	}
}
