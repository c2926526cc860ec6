package hashcheck

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/etcd/service"
)

const (
	// stagger is the time between the turns of two members, and before the first turn.
	stagger = 2 * time.Second
	// The pause between two comparisons is pauseFactor times as long as hashing the keys
	// takes, within these limits.
	pauseFactor = 200
	minPause    = 10 * time.Second
	maxPause    = time.Hour
	// askTimeout limits a request that reads no keys.
	askTimeout = 5 * time.Second
)

// Monitor compares the data of all members in the background, and reports differences. It
// raises no alarm, because one wrong member must not stop the writes of a sound majority.
//
// Each member compares soon after its start, and sends the result to the others, which then
// postpone their own turn. So one member at a time does the work, and it need not be the
// leader, which may run a release without a Monitor.
type Monitor struct {
	Node  Node
	Store interface {
		Store
		// HashState returns a hash of what has no revisions, and the applied index.
		HashState(ctx context.Context) (sum uint32, index uint64, err error)
	}
	Log *slog.Logger

	comparing sync.Mutex    // held during a comparison
	hashTime  time.Duration // of the previous comparison; guarded by comparing

	mu          sync.Mutex
	next        time.Time // before this time, this member doesn't compare
	compared    time.Time // when this member's keys were last compared with another's
	keys, state finding
}

// report is the result of one comparison, as it is sent to all members.
type report struct {
	Keys  result        `json:"keys"`
	State result        `json:"state"`
	Pause time.Duration `json:"pause"` // until the sender compares again
}

// monitorRequest delivers a report or, if it has none, asks for a stateHash.
type monitorRequest struct {
	Report *report `json:"report,omitempty"`
}

type stateHash struct {
	Sum   uint32 `json:"sum"`
	Index uint64 `json:"index"`
}

// Run compares the members' data until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	tick := time.NewTicker(stagger)
	defer tick.Stop()
	overdue := 0 // ticks for which a comparison has been due
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		m.mu.Lock()
		due := !time.Now().Before(m.next)
		m.mu.Unlock()
		st := m.Node.Status()
		rank := slices.IndexFunc(st.Members, func(x cluster.MemberStatus) bool { return x.ID == st.Self.ID })
		if !due || st.Leader == 0 || len(st.Members) < 2 {
			overdue = 0
		} else if overdue++; overdue > rank {
			m.compare(ctx)
		}
	}
}

// CompareNow compares the members that respond, and returns an error if any are known to differ.
func (m *Monitor) CompareNow(ctx context.Context) error {
	if len(m.Node.Status().Members) > 1 {
		m.compare(ctx)
	}
	if why := m.Why(); len(why) > 0 {
		return fmt.Errorf("%s; %s", why[0].Text, why[0].WayOut)
	}
	return nil
}

// compare compares all members once, and tells them the result.
func (m *Monitor) compare(ctx context.Context) {
	m.comparing.Lock()
	defer m.comparing.Unlock()
	c := Checker{Node: m.Node, Store: m.Store, Retry: 50 * time.Millisecond, skipSlow: true}
	var r report
	var err error
	if r.Keys, err = confirmed(ctx, c.compare); err == nil {
		r.State, err = confirmed(ctx, m.compareState)
	}
	// The shorter of two durations counts, so that one stall doesn't suspend the comparisons.
	took := min(c.hashTime, cmp.Or(m.hashTime, c.hashTime))
	m.hashTime, r.Pause = c.hashTime, min(max(pauseFactor*took, minPause), maxPause)
	m.record(r, r.Pause)
	if err != nil {
		m.Log.Debug("the members' data could not be compared", "err", err)
		return
	}
	m.askAll(ctx, m.Node.Status(), monitorRequest{Report: &r})
}

// compareState compares the members that have applied the same entries as this one. It finds a
// member with more or fewer revisions, which the hash of the keys shows only after further
// writes.
func (m *Monitor) compareState(ctx context.Context) (result, error) {
	sum, index, err := m.Store.HashState(ctx)
	if err != nil || index == 0 {
		return result{}, err
	}
	st := m.Node.Status()
	hashes := make([]*uint32, len(st.Members))
	for i, b := range m.askAll(ctx, st, monitorRequest{}) {
		var h stateHash
		switch {
		case st.Members[i].ID == st.Self.ID:
			hashes[i] = &sum
		case json.Unmarshal(b, &h) == nil && h.Index == index:
			hashes[i] = &h.Sum
		}
	}
	return newResult(st.Members, hashes), nil
}

// askAll sends a request to all other members. It returns the responses in the order of
// st.Members, with nil for a member that has not responded.
func (m *Monitor) askAll(ctx context.Context, st *cluster.Status, req monitorRequest) [][]byte {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	body, _ := json.Marshal(req) // never fails for this type
	responses := make([][]byte, len(st.Members))
	var group sync.WaitGroup
	for i, x := range st.Members {
		if x.ID != st.Self.ID {
			group.Go(func() { responses[i], _ = m.Node.Ask(ctx, x.ID, append([]byte{service.ComparisonRequest}, body...)) })
		}
	}
	group.Wait()
	return responses
}

// Respond handles a request from another member's Monitor. Earlier releases refuse such requests.
func (m *Monitor) Respond(ctx context.Context, _ cluster.NodeID, req []byte) ([]byte, error) {
	var r monitorRequest
	if err := json.Unmarshal(req, &r); err != nil {
		return nil, fmt.Errorf("invalid request for a comparison: %w", err)
	}
	if r.Report == nil {
		sum, index, err := m.Store.HashState(ctx)
		if err != nil {
			return nil, err
		}
		return json.Marshal(stateHash{Sum: sum, Index: index})
	}
	var wait time.Duration // a member that was left out keeps its turn
	if slices.Contains(r.Report.Keys.Compared, m.Node.Status().Self.ID) {
		wait = 2 * min(r.Report.Pause, maxPause)
	}
	m.record(*r.Report, wait)
	return nil, nil
}

// record merges a report into the findings and logs what has changed. Unless wait is 0, this
// member's next turn comes after that time.
func (m *Monitor) record(r report, wait time.Duration) {
	st := m.Node.Status()
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.reasons(st)
	m.keys.update(st, r.Keys)
	m.state.update(st, r.State)
	if wait > 0 {
		m.next = time.Now().Add(wait)
	}
	if len(r.Keys.Compared) > 1 && slices.Contains(r.Keys.Compared, st.Self.ID) {
		m.compared = time.Now()
	}
	after := m.reasons(st)
	for _, x := range after {
		if !slices.ContainsFunc(before, func(y event.Reason) bool { return x.Text == y.Text }) {
			m.Log.Error(x.Text, "event", x.Code, "way_out", x.WayOut)
		}
	}
	if len(before) > 0 && len(after) == 0 {
		m.Log.Info("the data of the members is equal again", "event", "data_equal")
	}
}

// gauges reports whether the data differs, and when it was last compared.
func (m *Monitor) gauges(gauge service.Gauge) {
	gauge("muster_data_differs", "Whether the data of the members is known to differ: 1, or 0.", float64(min(len(m.Why()), 1)))
	if t := m.Compared(); !t.IsZero() {
		const help = "When the keys of this member were last compared with another member's."
		gauge("muster_data_compared_timestamp_seconds", help, float64(t.Unix()))
	}
}

// Compared returns when this member's keys were last compared with another member's, or the
// zero time.
func (m *Monitor) Compared() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.compared
}

// checkSelf returns an error if the data of this member differs from that of a majority.
func (m *Monitor) checkSelf() error {
	for _, r := range m.Why() {
		if r.Peer == m.Node.Status().Self.ID {
			return errors.New(r.Text)
		}
	}
	return nil
}

// Why returns a reason for each difference. If a majority shows which member is wrong,
// Reason.Peer is that member.
func (m *Monitor) Why() []event.Reason {
	st := m.Node.Status()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reasons(st)
}

func (m *Monitor) reasons(st *cluster.Status) (out []event.Reason) {
	var undecided []string
	for _, x := range st.Members {
		switch {
		case slices.Contains(m.keys.wrong, x.ID), slices.Contains(m.state.wrong, x.ID):
			out = append(out, diagnose.About(x.ID, x.PeerAddr, diagnose.DataDiffers(x.Name)))
		case slices.Contains(m.keys.undecided, x.ID), slices.Contains(m.state.undecided, x.ID):
			undecided = append(undecided, x.Name)
		}
	}
	if len(out) == 0 && len(undecided) > 1 {
		slices.Sort(undecided)
		out = append(out, diagnose.DataDiffersUnknown(undecided, st.Cluster))
	}
	return out
}

// finding holds the differences that comparisons of one kind have found.
type finding struct {
	wrong     []cluster.NodeID // members that differ from a majority
	undecided []cluster.NodeID // members that differ among themselves, without a majority
}

// update merges a result into f. A difference is forgotten only when its members have been
// compared again or have left, not when they are down.
func (f *finding) update(st *cluster.Status, r result) {
	settled := func(id cluster.NodeID) bool {
		_, member := st.Member(id)
		return !member || slices.Contains(r.Compared, id)
	}
	switch {
	case slices.Contains(r.Differ, 0):
		f.undecided = r.Compared
	case 2*len(r.Compared) > len(st.Members):
		f.wrong = append(slices.DeleteFunc(f.wrong, settled), r.Differ...)
		if len(slices.DeleteFunc(slices.Clone(f.undecided), settled)) == 0 {
			f.undecided = nil
		}
	}
}
