package migration

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/musterhq/muster"
	"github.com/musterhq/muster/internal/migration/record"
)

// A [Status] may report these phases in addition to the stored phases of package record.
const (
	None    record.Phase = "none"
	Copying record.Phase = "copying" // Following, before the first snapshot is complete
)

// Status is the response to GET /v1/migration. It contains no keys and no credentials.
type Status struct {
	Phase    record.Phase `json:"phase"`
	From     []string     `json:"from,omitempty"`
	Revision int64        `json:"revision"`
	Behind   int64        `json:"behind"` // number of revisions, if SourceRevision is known

	// Agrees reports that etcd and muster had the same keys at the revision in the field
	// Compared, and that no difference was found since.
	Agrees   bool  `json:"agrees"`
	Compared int64 `json:"compared_revision"`

	Stopped bool   `json:"source_writes_stopped"` // the migration stops, or has stopped, the source's writes
	Failure string `json:"finish_failure,omitempty"`
	Progress
}

// Progress is the part of a Status that only the leader knows.
type Progress struct {
	SourceRevision int64  `json:"source_revision"` // 0: not known
	Rate           int64  `json:"revisions_per_second"`
	Activity       string `json:"activity,omitempty"`
	Difference     string `json:"difference,omitempty"`
	Problem        string `json:"problem,omitempty"` // the last error, until a retry makes progress
}

// RequestType is the one-byte request by which a member asks another member for its
// migration [Status].
const RequestType = 'm'

// Respond returns this member's migration [Status] as JSON, in response to another
// member's [RequestType] request.
func (m *Migrator) Respond() ([]byte, error) { return json.Marshal(m.localStatus()) }

// Status returns the status as the leader knows it.
func (m *Migrator) Status(ctx context.Context) (Status, error) {
	r, err := m.latest(ctx)
	st := m.localStatus()
	if err != nil || !needsSource(r.Control) || m.leads() {
		return st, err
	}
	response, err := m.Node.Ask(ctx, m.Node.Status().Leader, []byte{RequestType})
	if err != nil {
		return st, fmt.Errorf("%w: the leader does not respond: %s", muster.ErrNotLeader, err.Error())
	}
	var leaders Status
	err = json.Unmarshal(response, &leaders)
	return m.statusWith(leaders.Progress), err // the leader may have applied less than this member
}

func (m *Migrator) localStatus() Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.statusWith(m.progress)
}

func (m *Migrator) statusWith(p Progress) Status {
	r := m.Store.Migration()
	st := Status{
		Phase: cmp.Or(r.Phase, None), From: r.Source.Endpoints, Revision: m.revision(),
		Compared: r.Compared, Stopped: r.Stopped, Failure: r.Failure,
	}
	if r.Phase == record.Following && !r.Copied {
		st.Phase = Copying
	}
	if needsSource(r.Control) {
		st.Progress = p
	}
	if st.SourceRevision > 0 {
		st.SourceRevision = max(st.SourceRevision, st.Revision) // it is read only from time to time
		st.Behind = st.SourceRevision - st.Revision
	}
	st.Agrees = st.Compared > 0 && st.Difference == ""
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
		ours := s.revision()
		theirs, err := s.source.revision(ctx)
		if err != nil {
			return err
		}
		if theirs < ours {
			return fmt.Errorf("%w: etcd went back to revision %d, and muster has revision %d; start again with a new cluster", errDiffers, theirs, ours)
		}
		now := sample{time.Now(), s.Store.Migration().Last.Revision}
		samples = append(samples[max(0, len(samples)-10):], now)
		rate := float64(now.revision-samples[0].revision) / max(now.at.Sub(samples[0].at), checkInterval).Seconds()
		s.update(func(p *Progress) { p.SourceRevision, p.Rate = theirs, int64(rate+0.5) })
		if err := sleep(ctx, checkInterval); err != nil {
			return err
		}
	}
}
