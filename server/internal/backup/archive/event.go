package archive

import (
	"bytes"

	"github.com/musterhq/muster/internal/kv/etcdsnap"
)

// Event is a change of one key, or a delete of many keys in one revision.
type Event struct {
	Point          // the state after the change
	Key     []byte // if Count is more than 1: the longest common prefix of the keys
	Count   int64  // number of keys
	Deleted bool
	Created bool   // the key did not exist before the put
	Value   []byte // see LogOptions.Values
	Bytes   int    // size of the value
	// Lease is the lease of a put, or the lease whose revocation deleted the keys. It is 0 if several were revoked.
	Lease      int64
	LeaseEnded bool // a lease has expired or was revoked
}

// eventList turns the key changes in backup files into [Event] values. Within a revision, the deletes follow the puts.
type eventList struct {
	values     bool
	maxDeletes int // see LogOptions

	events []Event
	bytes  int // approximate size of events

	at      Point   // the state after the current entry
	revoked []int64 // the leases that the current entry has ended
	deletes []Event // the first deletes of the current revision
	sum     Event   // all deletes of the current revision
}

// begin prepares the list for the key changes of the next journal entry.
func (l *eventList) begin(at Point, revoked []int64) {
	l.end()
	l.at, l.revoked = at, revoked
}

func (l *eventList) add(c etcdsnap.Change) {
	e := Event{
		Point: l.at, Key: bytes.Clone(c.Key), Count: 1, Deleted: c.Deleted(), Created: c.Version == 1,
		Bytes: len(c.Value), Lease: c.Lease, LeaseEnded: c.Deleted() && len(l.revoked) > 0,
	}
	if e.Revision = c.ModRevision; e.Revision != l.sum.Revision { // an entry that ends several leases has several revisions
		l.end()
	}
	if e.LeaseEnded && len(l.revoked) == 1 {
		e.Lease = l.revoked[0]
	}
	if l.values {
		e.Value = bytes.Clone(c.Value)
	}
	if !e.Deleted || l.maxDeletes == 0 {
		l.append(e)
		return
	}
	if len(l.deletes) < l.maxDeletes {
		l.deletes = append(l.deletes, e)
	}
	l.sum = l.sum.Plus(e)
}

// Plus merges two events into one. In the result, Count is the sum of both counts, Key is the common prefix of both
// keys, and the other fields are those of e. If e is the zero value, Plus returns o.
func (e Event) Plus(o Event) Event {
	if e.Count == 0 {
		return o
	}
	n := 0
	for n < min(len(e.Key), len(o.Key)) && e.Key[n] == o.Key[n] {
		n++
	}
	e.Key, e.Count = e.Key[:n], e.Count+o.Count
	return e
}

// end adds the deletes of the current revision to the list of events.
func (l *eventList) end() {
	if l.sum.Count > int64(len(l.deletes)) {
		l.deletes = append(l.deletes[:0], l.sum)
	}
	for _, e := range l.deletes {
		l.append(e)
	}
	l.deletes, l.sum = l.deletes[:0], Event{}
}

func (l *eventList) append(e Event) {
	const overhead = 128
	l.events, l.bytes = append(l.events, e), l.bytes+overhead+len(e.Key)+len(e.Value)
}

// drain passes the events to report, and removes them.
func (l *eventList) drain(report func(Event) error) error {
	for _, e := range l.events {
		if err := report(e); err != nil {
			return err
		}
	}
	l.events, l.bytes = nil, 0
	return nil
}
