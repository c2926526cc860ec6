package space

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/diagnose"
	"github.com/musterhq/muster/internal/kv"
	"github.com/musterhq/muster/internal/units"
	"github.com/musterhq/muster/server/internal/service"
	"github.com/musterhq/muster/server/internal/service/maintenance"
)

const (
	// measureWait is how long `muster why` waits for a scan of the prefix sizes before it uses the previous result.
	measureWait = 500 * time.Millisecond
	// maxDepth limits how many levels deep the search for the largest prefix goes. Each level costs a scan.
	maxDepth = 6
	// versionOverhead is a generous estimate of the bytes that the store adds to each version of a key.
	versionOverhead = 128
)

// Largest finds the key prefix that takes most of a member's store. It scans in the background, and only while space is
// short.
type Largest struct {
	member *service.Member
	quota  int64    // of the store, in bytes; 0 or less: none
	disk   *Reserve // may be nil

	checks chan chan struct{}          // Run closes each channel after its next check
	shown  atomic.Pointer[measurement] // nil unless keys fill the store
	last   measurement                 // only Run uses it
}

// measurement shows which keys are filling the store: it describes the longest prefix, possibly empty, that holds more
// than half of the data.
type measurement struct {
	prefix string
	usage  kv.PrefixUsage // of prefix
	store  kv.Usage

	revision, compacted int64
	alarmed             bool
	ended               time.Time
	took                time.Duration
}

// NewLargest returns a Largest for the member's store. quota is the store's size limit in bytes, or 0 for none.
func NewLargest(member *service.Member, quota int64, disk *Reserve) *Largest {
	return &Largest{member: member, quota: quota, disk: disk, checks: make(chan chan struct{})}
}

// Run keeps the measurement of the largest prefix up to date until ctx ends.
func (l *Largest) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(5 * time.Second):
			l.shown.Store(l.check(ctx))
		case done := <-l.checks:
			l.shown.Store(l.check(ctx))
			close(done)
		}
	}
}

// check measures the largest key prefix if keys have nearly used up the quota or the disk. Otherwise it returns nil.
func (l *Largest) check(ctx context.Context) *measurement {
	store := l.member.Store
	m := measurement{alarmed: slices.ContainsFunc(store.Alarms(), func(a *pb.AlarmMember) bool {
		return a.GetAlarm() == pb.AlarmType_NOSPACE
	})}
	var least int64 // the keys explain the shortage only if they take this many bytes
	switch filling, byStore := l.disk.Filling(m.alarmed); {
	case byStore, l.quota > 0 && store.Used() >= l.quota/5*4:
		least = store.Used() / 2
	case filling || !m.alarmed || l.quota <= 0:
		return nil
	case maintenance.IsAlarmRaised(l.member, pb.AlarmType_NOSPACE, l.member.Node.Glance().KnownAs()):
		least = l.quota / 3 // the store was compressed after the alarm, or the refused write was large
	default:
		least = l.quota / 5 * 4 // the alarm may be about the other member's disk
	}
	if m.revision, m.compacted = store.Revision(); m.isDueAfter(l.last) {
		began := time.Now()
		if m.scan(ctx, store) != nil { // the store was closed or replaced
			return nil
		}
		m.ended, m.took = time.Now(), time.Since(began)
		l.last = m
	}
	if m = l.last; size(m.store)+versionOverhead*(m.store.Keys+m.store.HistoryVersions) <= least {
		return nil
	}
	return &m
}

// isDueAfter reports whether the key prefix sizes should be rescanned, given the last scan. A new alarm always triggers
// a scan. Otherwise a scan needs a change to the store, and a pause much longer than the last scan took. This keeps
// frequent `muster why` calls from overloading the member.
func (m *measurement) isDueAfter(last measurement) bool {
	pause := time.Since(last.ended)
	return m.alarmed && !last.alarmed ||
		m.compacted != last.compacted && pause >= 10*last.took ||
		m.revision != last.revision && pause >= max(time.Second, 50*last.took)
}

// firstWord matches the common start of keys that are not grouped by slashes, such as "job-" in "job-17".
var firstWord = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^/?\pL+[-_:.]?`)
})

// scan measures the store, and searches for the longest key prefix that holds more than half of the data.
func (m *measurement) scan(ctx context.Context, store *kv.Store) (err error) {
	if m.usage, err = store.Usage(ctx, nil, 1); err != nil {
		return err
	}
	m.store = m.usage.Total
	for depth := 0; depth < maxDepth && len(m.usage.Children) > 0; depth++ {
		child := m.usage.Children[0]
		if !child.IsPrefix || size(child.Usage) <= size(m.store)/2 {
			child.Name = firstWord().Find(child.Name)
		}
		if len(child.Name) <= len(m.prefix) {
			break
		}
		u, err := store.Usage(ctx, child.Name, 1)
		if err != nil || size(u.Total) <= size(m.store)/2 {
			return err
		}
		m.prefix, m.usage = string(child.Name), u
	}
	return nil
}

func size(u kv.Usage) int64 { return u.Bytes + u.HistoryBytes }

// Why reports to `muster why` that one key prefix is filling the store. The first result omits the prefix and may be
// shown to anyone. The second names the prefix and is for root only. ok is false if there is nothing to report.
func (l *Largest) Why() (public, named event.Reason, ok bool) {
	done, timeout := make(chan struct{}), time.After(measureWait)
	select {
	case l.checks <- done:
		select {
		case <-done:
		case <-timeout:
		}
	case <-timeout:
	}
	m := l.shown.Load()
	if m == nil {
		return public, named, false
	}
	keys, part := "the keys under "+quote(m.prefix), ""
	if m.prefix == "" {
		keys = "all keys"
	}
	for _, c := range m.usage.Children {
		part = fmt.Sprintf("; the largest part is %s, with %s", quote(string(c.Name)), describeUsage(c.Usage))
	}
	named = l.reason(m, keys, part)
	if !(handler{l.member}).hidesPrefixes() {
		return named, named, true
	}
	return l.reason(m, "the keys under one prefix", "; only root sees the name"), named, true
}

// reason tells `muster why` about the largest key prefix, measured in m, and suggests how to free the most space.
func (l *Largest) reason(m *measurement, keys, detail string) event.Reason {
	u := m.usage.Total
	share := Percent(min(1, float64(size(u))/float64(size(m.store))))
	if current, compacted := l.member.Store.Revision(); u.HistoryBytes > u.Bytes && current > compacted {
		return diagnose.StoreFilledByHistory(m.revision, keys, share, describeUsage(u)+detail, current)
	}
	return diagnose.StoreFilled(m.revision, keys, share, describeUsage(u)+detail)
}

func describeUsage(u kv.Usage) string {
	return fmt.Sprintf("%s live and %s of history", units.Bytes(u.Bytes), units.Bytes(u.HistoryBytes))
}
