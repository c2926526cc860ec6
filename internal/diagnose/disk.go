package diagnose

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/event"
	"github.com/musterhq/muster/internal/units"
)

// slowSnapshot is the time after which an unfinished snapshot is reported.
const slowSnapshot = time.Minute

// whyStalled returns diagnostics for a stalled disk, a stalled state machine and a slow snapshot.
func whyStalled(s *State) (out []event.Reason) {
	if s.DiskFull != nil {
		return nil // see whyDisk
	}
	add := func(r Reason) { out = append(out, About(s.Status.Self.ID, "", r)) }
	switch {
	case s.DiskStalled > 0 && s.DiskWasFull:
		add(DiskWasFull())
	case s.DiskStalled > 0 && len(s.Membership.Voters()) > 1:
		add(DiskStalledCluster(s.DiskStalled))
	case s.DiskStalled > 0:
		add(DiskStalled(s.DiskStalled))
	}
	if s.ApplyStalled > 0 {
		add(ApplyStalled(s.ApplyStalled))
	}
	if s.SnapshotTime >= slowSnapshot {
		add(SnapshotSlow(s.SnapshotTime))
	}
	return out
}

// whyDisk returns diagnostics for a disk that is full or almost full, and for a snapshot that could not be taken.
func whyDisk(s *State) (out []event.Reason) {
	switch low := s.DiskLow; {
	case s.DiskFull != nil:
		out = append(out, DiskFull(s.DiskFull))
	case low != nil:
		out = append(out, DiskLow(units.Bytes(low.Free), units.Bytes(low.Total), low.Dir))
	}
	if s.SnapshotErr != nil {
		out = append(out, SnapshotFailed(s.SnapshotErr))
	}
	return out
}

// Transfer describes a snapshot transfer to or from this node that is in progress or has failed.
type Transfer struct {
	Peer        cluster.NodeID
	Incoming    bool
	Index       uint64
	Done, Total int64   // bytes
	Speed       float64 // bytes per second; 0 if unknown
	Limit       int64   // bytes per second; 0 if there is none

	Err     error         // why the transfer failed; nil while it is in progress
	NoSpace bool          // Err means that this node's disk is full
	Age     time.Duration // of Err
}

// failureExpiry is how long a failed snapshot transfer is reported. The leader soon tries again.
const failureExpiry = time.Minute

// whyTransfers returns a diagnostic for each snapshot transfer that is in progress or has recently failed.
func whyTransfers(s *State) (out []event.Reason) {
	for _, t := range s.Transfers {
		if t.Age < failureExpiry {
			out = append(out, About(t.Peer, "", t.reason(s.name(t.Peer))))
		}
	}
	return out
}

// reason describes the transfer to or from the named member.
func (t Transfer) reason(name string) Reason {
	switch {
	case t.NoSpace:
		return DiskFullSnapshot(name, t.Age, t.Err)
	case t.Err != nil && t.Incoming:
		return SnapshotNotReceived(name, t.Age, t.Err)
	case t.Err != nil:
		return SnapshotNotSent(t.Index, name, t.Age, t.Err)
	case t.Incoming:
		return SnapshotReceiving(t.Index, name, t.progress())
	case t.Limit > 0:
		return SnapshotSendingLimited(name, t.Index, t.progress())
	}
	return SnapshotSending(name, t.Index, t.progress())
}

// progress describes the transferred bytes, the speed and the remaining time.
func (t Transfer) progress() string {
	text := fmt.Sprintf("%s of %s", units.Bytes(t.Done), units.Bytes(t.Total))
	switch {
	case t.Limit > 0 && t.Speed > 0:
		text += fmt.Sprintf(", %s a second of the %s that are allowed", units.Bytes(int64(t.Speed)), units.Bytes(t.Limit))
	case t.Limit > 0:
		text += fmt.Sprintf(", at most %s a second", units.Bytes(t.Limit))
	case t.Speed > 0:
		text += fmt.Sprintf(", %s a second", units.Bytes(int64(t.Speed)))
	}
	if t.Speed > 0 && t.Done < t.Total {
		text += fmt.Sprintf(", about %s left", units.Span(int64(float64(t.Total-t.Done)/t.Speed*1000)))
	}
	return text
}
