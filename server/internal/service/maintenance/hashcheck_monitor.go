package maintenance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/compare"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/wait"
	"github.com/musterhq/muster/server/internal/service"
)

const (
	// stagger keeps the members from all comparing their data at the same time. When a comparison is due, the first
	// member in the list starts it after this delay, the second after twice this delay, and so on.
	stagger = 2 * time.Second
	// The pause between two comparisons is pauseFactor times as long as hashing the keys takes, within these limits;
	// see pauseAfter.
	pauseFactor = 1000
	minPause    = 10 * time.Second
	maxPause    = 24 * time.Hour
	// maxThrottle is the longest total time for which a hash sleeps. Compacted history is not deleted during a hash.
	maxThrottle = 2 * time.Minute
	// hashSpeed is an upper bound on the bytes of the store that a member hashes per second.
	hashSpeed = 500 << 20
	// askTimeout is the timeout for requests that read no keys.
	askTimeout = 5 * time.Second
)

// patience says how long a comparison waits for the other members.
type patience struct {
	timeout  time.Duration // added to the time that the other members' hashes may take
	retry    time.Duration // before a member that is behind is asked again
	throttle int           // another member's scan may sleep this many times as long as this member's hash has taken
}

var (
	forCaller = patience{timeout: askTimeout, retry: shortRetry}
	// inBackground is for periodic comparisons. It throttles the other members' scans, which all run at the same time
	// and would otherwise delay commits. This member's own scan is not throttled, because it measures the cost of a hash.
	inBackground = patience{timeout: askTimeout, retry: shortRetry, throttle: 10}
)

// HashMonitor compares the data of all members in the background, and reports differences. It
// raises no alarm, because one wrong member must not stop the writes of a sound majority.
//
// Each member compares soon after its start, and sends the result to the others, which then
// postpone their own turn. So one member at a time does the work, and it need not be the
// leader.
type HashMonitor struct {
	Node  service.Node
	Store HashStore
	Size  func() int64   // returns the size of the store in bytes
	Guard *compare.Guard // is told which members are wrong
	Log   *slog.Logger

	comparing  sync.Mutex                         // held during a comparison
	hashTime   atomic.Int64                       // for the last hash of the keys, in nanoseconds
	responding atomic.Int32                       // number of hashes that are computed for other members
	cancel     atomic.Pointer[context.CancelFunc] // ends the latest comparison of Run

	mu          sync.Mutex
	next        time.Time // before this time, this member doesn't compare
	compared    time.Time // when this member's keys were last compared with another's
	keys, state compare.Findings
}

// report is the result of one comparison of the members' data, as it is sent to all members.
type report struct {
	Keys  compare.Verdict `json:"keys"`
	State compare.Verdict `json:"state"`
	Pause time.Duration   `json:"pause"` // until the sender compares again
}

// monitorRequest sends a member the result of a hash comparison or, if Report is nil, requests its stateHash.
type monitorRequest struct {
	Report *report `json:"report,omitempty"`
}

type stateHash struct {
	Sum   uint32 `json:"sum"`
	Index uint64 `json:"index"`
}

// Run compares the members' data until ctx ends.
func (m *HashMonitor) Run(ctx context.Context) {
	overdue := 0 // rounds for which a comparison has been due
	for wait.Sleep(ctx, stagger) == nil {
		st := m.Node.Status()
		rank := slices.IndexFunc(st.Members, func(x cluster.MemberStatus) bool { return x.ID == st.Self.ID })
		alone := len(st.Members) < 2 && len(m.Why()) == 0
		if st.Leader == 0 || alone || !m.isDue() {
			overdue = 0
			continue
		}
		overdue++
		if overdue > rank {
			ctx, cancel := context.WithCancel(ctx)
			m.cancel.Store(&cancel)
			m.compareAndReport(ctx, inBackground)
			cancel()
		}
	}
}

// isDue reports whether it is time for the next hash comparison. The minimum interval grows with the store's current
// size. No comparison is due while this member is computing a hash for another member.
func (m *HashMonitor) isDue() bool {
	m.mu.Lock()
	next, compared := m.next, m.compared
	m.mu.Unlock()
	if time.Now().Before(next) || m.responding.Load() > 0 {
		return false
	}
	return time.Since(compared) >= pauseAfter(m.leastHashTime())
}

// leastHashTime returns a lower bound on the time that hashing the keys takes.
func (m *HashMonitor) leastHashTime() time.Duration {
	return time.Duration(1000*m.Size()/hashSpeed) * time.Millisecond
}

// pauseAfter returns the time until the next comparison, given how long hashing the keys takes. The pause normally
// limits hashing to 0.1 % of the time. It exceeds an hour only if hashing would otherwise take more than 1 %.
func pauseAfter(hashing time.Duration) time.Duration {
	return min(max(min(pauseFactor*hashing, time.Hour), 100*hashing), maxPause)
}

// CompareNow compares the data hashes of all responding members, and returns an error if any are known to differ.
func (m *HashMonitor) CompareNow(ctx context.Context) error {
	if len(m.Node.Status().Members) > 1 {
		if cancel := m.cancel.Load(); cancel != nil {
			(*cancel)() // the caller must not wait for the pauses of that comparison
		}
		m.compareAndReport(ctx, forCaller)
	}
	if why := m.Why(); len(why) > 0 {
		return fmt.Errorf("%s; %s", why[0].Text, why[0].WayOut)
	}
	return nil
}

// compareAndReport compares all members once, and tells them the result.
func (m *HashMonitor) compareAndReport(ctx context.Context, p patience) {
	m.comparing.Lock()
	defer m.comparing.Unlock()
	previous := m.hashTime.Load()
	var r report
	var err error
	r.Keys, err = m.compareKeys(ctx, p)
	if err == nil {
		r.State, err = m.compareState(ctx)
	}
	// Use the shorter of the last two hashing times, so that one stall doesn't suspend the comparisons.
	took := m.hashTime.Load()
	took = min(took, cmp.Or(previous, took))
	r.Pause = max(pauseAfter(time.Duration(took)), minPause)
	m.record(r, r.Pause)
	if err != nil {
		m.Log.Debug("the members' data could not be compared", "err", err)
		return
	}
	m.send(ctx, r)
}

// send sends the result of a comparison to all other members.
func (m *HashMonitor) send(ctx context.Context, r report) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	st := m.Node.Status()
	wait.Each(st.Members, func(_ int, x cluster.MemberStatus) {
		if x.ID != st.Self.ID {
			ask(ctx, m.Node, x.ID, service.ComparisonRequest, monitorRequest{Report: &r}, nil)
		}
	})
}

// compareKeys compares all members' key hashes at the current revision. The timeout for the other members is 20 times
// the local hashing time, plus any throttling delay, plus p.timeout.
func (m *HashMonitor) compareKeys(ctx context.Context, p patience) (compare.Verdict, error) {
	return confirmed(func() (compare.Verdict, error) {
		if _, err := m.Node.ReadIndex(ctx); err != nil {
			return compare.Verdict{}, err
		}
		var at kv.KeysHash // what the other members were asked for
		var survey *compare.Survey
		var mayPause time.Duration
		askOthers := func(expected time.Duration) {
			mayPause = min(time.Duration(p.throttle)*expected, maxThrottle)
			survey = compare.StartAll(ctx, m.Node.Status(), keysAt(m.Node, at, p.retry, mayPause))
		}
		// A compaction before the others begin makes the hashes incomparable, and a member that is not asked soon starts
		// its own comparison. So the others wait for this member's hash only if the store is small.
		if least := m.leastHashTime(); least > stagger/2 {
			current, compacted := m.Store.Revision()
			at = kv.KeysHash{Revision: current, Compacted: cmp.Or(compacted, -1)}
			askOthers(max(least, time.Duration(m.hashTime.Load())))
			defer survey.Close()
		}
		start := time.Now()
		own, err := m.Store.HashKV(ctx, at.Revision)
		if err != nil {
			return compare.Verdict{}, err
		}
		took := time.Since(start)
		m.hashTime.Store(int64(took))
		if survey == nil || own.Compacted != at.Compacted {
			at = own
			askOthers(took)
			defer survey.Close()
		}
		// If the hashes differ, this function runs a second time to confirm that. Don't throttle that second
		// comparison, because a member with wrong data may remain the leader until it ends.
		p.throttle = 0
		return survey.AwaitAll(uint64(own.Sum), 20*took+mayPause+p.timeout), nil
	})
}

// compareState detects a member whose revision is too high or too low. It compares hashes of the store's unversioned
// state, which includes the revision, among the members at this member's applied index. Comparing keys alone would miss
// the problem until later writes got the wrong revisions.
func (m *HashMonitor) compareState(ctx context.Context) (compare.Verdict, error) {
	return confirmed(func() (compare.Verdict, error) {
		own, index, err := m.Store.HashState(ctx)
		if err != nil || index == 0 {
			return compare.Verdict{}, err
		}
		hashOf := func(ctx context.Context, id cluster.NodeID) (uint64, bool) {
			var h stateHash
			ok := ask(ctx, m.Node, id, service.ComparisonRequest, monitorRequest{}, &h)
			return uint64(h.Sum), ok && h.Index == index
		}
		survey := compare.StartAll(ctx, m.Node.Status(), hashOf)
		defer survey.Close()
		return survey.AwaitAll(uint64(own), askTimeout), nil
	})
}

// confirmed runs the given comparison, and repeats it if the members' data differs. To rule out a single bad disk read,
// it reports only members that were wrong both times. If there are none, the verdict is empty.
func confirmed(once func() (compare.Verdict, error)) (compare.Verdict, error) {
	first, err := once()
	if err != nil || len(first.Wrong) == 0 {
		return first, err
	}
	second, err := once()
	second.Wrong = slices.DeleteFunc(second.Wrong, func(id cluster.NodeID) bool { return !slices.Contains(first.Wrong, id) })
	if len(second.Wrong) == 0 {
		return compare.Verdict{}, err
	}
	return second, err
}

// respondWithHash handles another member's request for the hash of the keys.
func (m *HashMonitor) respondWithHash(ctx context.Context, _ cluster.NodeID, req []byte) ([]byte, error) {
	m.responding.Add(1)
	defer m.responding.Add(-1)
	return RespondWithHash(ctx, m.Store, req)
}

// Respond handles a request from another member's HashMonitor.
func (m *HashMonitor) Respond(ctx context.Context, _ cluster.NodeID, req []byte) ([]byte, error) {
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

// record stores the result of comparing the members' data. It logs each new difference, and logs again once all are
// resolved. If wait > 0, it schedules this member's next comparison after that delay.
func (m *HashMonitor) record(r report, wait time.Duration) {
	st := m.Node.Status()
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.reasons(st)
	self := st.Self.ID
	if e, wrong := m.Guard.Evidence(self); wrong {
		// The mark may date from before this start. Only the comparison that set it has to clear it, because the other
		// one may never include this member. If the saved evidence was unreadable, both have to.
		if e.Keys || !e.State {
			m.keys.Add(self)
		}
		if e.State || !e.Keys {
			m.state.Add(self)
		}
	}
	m.keys.Update(st.Members, r.Keys)
	m.state.Update(st.Members, r.State)
	m.Guard.SetWrong(slices.Concat(m.keys.Wrong, m.state.Wrong), compare.Evidence{
		Keys:  slices.Contains(m.keys.Wrong, self),
		State: slices.Contains(m.state.Wrong, self),
	})
	if wait > 0 {
		m.next = time.Now().Add(wait)
	}
	if len(r.Keys.Compared) > 1 && slices.Contains(r.Keys.Compared, self) {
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

// gauges emits two metrics: whether the members' data differs, and when it was last compared.
func (m *HashMonitor) gauges(gauge service.Gauge) {
	gauge("muster_data_differs", "Whether the data of the members is known to differ: 1, or 0.", float64(min(len(m.Why()), 1)))
	if t := m.Compared(); !t.IsZero() {
		const help = "When the keys of this member were last compared with another member's."
		gauge("muster_data_compared_timestamp_seconds", help, float64(t.Unix()))
	}
}

// Compared returns when this member's keys were last compared with another member's, or the
// zero time.
func (m *HashMonitor) Compared() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.compared
}

// checkSelf returns an error if the data of this member differs from that of a majority.
func (m *HashMonitor) checkSelf() error {
	for _, r := range m.Why() {
		if r.Peer == m.Node.Status().Self.ID {
			return errors.New(r.Text)
		}
	}
	return nil
}

// Why returns a reason for each hash mismatch between members. Reason.Peer is the member that disagrees with the
// majority, if there is a majority.
func (m *HashMonitor) Why() []event.Reason {
	st := m.Node.Status()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reasons(st)
}

func (m *HashMonitor) reasons(st *cluster.Status) (out []event.Reason) {
	var undecided []string
	for _, x := range st.Members {
		switch {
		case m.Guard.IsWrong(x.ID):
			out = append(out, diagnose.About(x.ID, x.PeerAddr, diagnose.DataDiffers(x.Name)))
		case slices.Contains(m.keys.Undecided, x.ID), slices.Contains(m.state.Undecided, x.ID):
			undecided = append(undecided, x.Name)
		}
	}
	if len(out) == 0 && len(undecided) > 1 {
		slices.Sort(undecided)
		out = append(out, diagnose.DataDiffersUnknown(undecided, st.Cluster))
	}
	return out
}
